"""Commands for users, clients and certificates."""
