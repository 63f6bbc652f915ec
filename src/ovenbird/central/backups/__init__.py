"""Backups, and the import and export of databases."""
