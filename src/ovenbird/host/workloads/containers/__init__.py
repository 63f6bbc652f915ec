"""Connects the network namespaces of containers to declared ports, at the request of a local caller (ADR 0070)."""
