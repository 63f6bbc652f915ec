"""Build tools for scripts/package. They are not installed."""
