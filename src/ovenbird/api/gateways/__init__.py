"""Gateways and the routers on them."""
