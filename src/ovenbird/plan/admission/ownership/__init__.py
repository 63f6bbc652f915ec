"""Sets: who owns an object, what a change prunes, and what a token that is limited to sets may do."""
