"""Endpoints that maintain and convert the databases."""
