"""Which ports a host needs, and whether its firewall lets them through."""
