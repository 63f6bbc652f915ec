"""The tasks of each role."""
