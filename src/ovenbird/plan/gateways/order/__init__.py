"""Decides the members of each gateway list, and their priorities."""
