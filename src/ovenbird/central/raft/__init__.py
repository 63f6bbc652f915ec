"""One host's members of the Raft databases."""
