"""Decides each router's active gateway, and when it changes."""
