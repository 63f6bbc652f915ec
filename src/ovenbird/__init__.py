"""Ovenbird keeps an OVN network highly available: its databases, controllers and gateways."""

__version__ = "0.2.0"
"""The number of the last release. A build of later sources appends their time, as in 0.1.0.20261226010433."""
