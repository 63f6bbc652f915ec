"""Replicates conntrack entries from a port's active gateway to another gateway (ADR 0037)."""
