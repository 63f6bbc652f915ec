"""The decisions of an agent on any chassis."""
