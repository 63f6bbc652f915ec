"""Replicates conntrack entries between gateways (ADR 0037)."""
