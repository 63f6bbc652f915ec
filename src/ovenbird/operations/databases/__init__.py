"""Maintenance, conversion and restore of the databases."""
