"""Advertises a gateway's addresses on routed physical networks."""
