"""The stored record of a run, and values computed from it."""
