"""Manifests and the cluster file."""
