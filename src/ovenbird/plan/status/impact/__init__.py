"""What a move, a drain or an outage of the central hosts costs."""
