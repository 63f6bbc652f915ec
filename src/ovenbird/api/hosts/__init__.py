"""Endpoints that add, upgrade, replace and remove hosts."""
