"""Clients of the HTTP API, for the CLI and the drills."""
