"""Observers that monitor hosts, databases and the network during a run."""
