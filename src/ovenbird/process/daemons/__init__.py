"""Starts, adopts and supervises daemons."""
