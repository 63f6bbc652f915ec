"""Endpoints of users, clients and certificates."""
