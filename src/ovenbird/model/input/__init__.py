"""Reads what users write, and explains what is wrong with it."""
