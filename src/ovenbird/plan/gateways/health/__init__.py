"""Judges which gateways are ready, dead, partitioned or avoided."""
