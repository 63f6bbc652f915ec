"""Which conntrack entries a change of security groups or NAT, or a live migration, affects."""
