"""Admission checks for what several objects share: a trunk, an untagged network, or the names behind a router."""
