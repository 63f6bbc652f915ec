"""Reads any OVN's databases for `ovenbird check`."""
