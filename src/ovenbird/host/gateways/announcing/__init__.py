"""Announces and defends the addresses that a gateway serves."""
