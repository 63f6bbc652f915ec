"""Encrypts the tunnels of one chassis: strongSwan provides the keys, and the agent the policies (ADR 0058)."""
