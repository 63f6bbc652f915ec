"""Commands that declare, show and delete objects."""
