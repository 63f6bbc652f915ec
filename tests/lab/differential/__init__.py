"""Compares a reference model, `ovenbird trace` and real packets on generated sites."""
