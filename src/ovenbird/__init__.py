"""Ovenbird keeps an OVN network up: databases, controllers and gateways, highly available."""

__version__ = "0.1.0"
"""The release. A wheel or a package has the time of its sources appended: 0.1.0.20261226010433."""
