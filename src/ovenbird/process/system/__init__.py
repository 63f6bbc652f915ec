"""Reads this machine's links, keys, logs and packages, and maintains its nftables tables."""
