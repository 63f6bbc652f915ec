"""The definitions of all drills."""
