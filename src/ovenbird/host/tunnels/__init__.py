"""Checks this host's tunnels, and resolves their next hops."""
