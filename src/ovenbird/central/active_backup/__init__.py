"""One host's replicas of the active-backup databases."""
