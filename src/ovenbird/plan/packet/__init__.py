"""Packet tracing: a packet's endpoints, its path, and where it is dropped. Pure."""
