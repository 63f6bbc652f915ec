"""The API of encrypted tunnels."""
