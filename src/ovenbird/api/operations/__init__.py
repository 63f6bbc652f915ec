"""Endpoints of multi-step operations and of the pause."""
