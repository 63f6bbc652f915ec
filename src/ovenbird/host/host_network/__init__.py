"""Moves the host's IP configuration to a bridge, and rolls a failed move back."""
