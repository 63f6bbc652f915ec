"""The next hops of routers, and the ECMP routes that are withdrawn."""
