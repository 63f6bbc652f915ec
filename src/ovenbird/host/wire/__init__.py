"""Frames, netlink messages and the protocol between gateways."""
