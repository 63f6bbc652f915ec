"""Host setup: creating and joining a cluster, preflight checks, and installation of packages and units."""
