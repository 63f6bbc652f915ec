"""What all endpoints share: routing, validation, authorization and limits."""
