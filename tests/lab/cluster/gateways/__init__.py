"""Failover, drains and returns of gateways."""
