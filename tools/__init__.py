"""What scripts/package runs. None of it is installed."""
