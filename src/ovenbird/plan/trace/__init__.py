"""The path of a packet, in terms of declared objects."""
