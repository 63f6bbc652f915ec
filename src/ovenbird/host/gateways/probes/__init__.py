"""Sends a gateway's probes, and runs its health checks."""
