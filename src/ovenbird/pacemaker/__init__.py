"""Sets up Corosync and Pacemaker on this host, updates them when hosts join or leave, and queries their status.

This package knows nothing about the databases except the name of their resource agent.
"""
