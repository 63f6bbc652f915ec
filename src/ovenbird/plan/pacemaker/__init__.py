"""Generates the Corosync and Pacemaker configuration and parses their output. Pure."""
