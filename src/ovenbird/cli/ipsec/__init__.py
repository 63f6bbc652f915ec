"""The commands for encrypted tunnels."""
