"""Networks, routers and their traffic."""
