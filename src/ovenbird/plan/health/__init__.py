"""Health of the cluster: the snapshot, the status derived from it, and its presentation."""
