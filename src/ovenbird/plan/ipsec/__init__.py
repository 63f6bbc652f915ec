"""Decisions about encrypted tunnels (ADR 0058)."""
