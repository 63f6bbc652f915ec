"""Ovenbird keeps an OVN network highly available: its databases, controllers and gateways."""

__version__ = "0.1.0"
"""The release number. Wheels and packages append the source timestamp: 0.1.0.20261226010433."""
