"""Ports, guests and their rules."""
