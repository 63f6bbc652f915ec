"""BIRD's configuration and the kernel routes of a routed gateway."""
