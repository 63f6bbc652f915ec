"""Lets a standby forward for a router before its ovn-controller has computed the flows."""
