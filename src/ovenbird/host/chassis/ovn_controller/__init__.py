"""Starts, pauses and inspects the host's ovn-controller."""
