"""Health rules, one module per subject."""
