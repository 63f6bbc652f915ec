"""Metrics, health checks and the web UI."""
