"""Safe drills on a live cluster: probes from this host's workloads, and faults that are routine operations.

This package must not declare, change or attach anything, or cause any fault that the drill has not announced first.
"""
