"""Isolates the host's IP stack from forwarded traffic."""
