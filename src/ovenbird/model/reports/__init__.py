"""What agents and daemons report."""
