"""One host's conntrack table, and the sweeps that make connections follow changes."""
