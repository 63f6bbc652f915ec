"""Which conntrack entries gateways replicate, and what each side knows."""
