"""Commands that maintain, convert, back up and recover the databases."""
