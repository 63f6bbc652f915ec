"""A separate package, so that its cluster is removed after its last test."""
