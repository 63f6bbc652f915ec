"""OpenFlow connections to the bridges, and their messages."""
