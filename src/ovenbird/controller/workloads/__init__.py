"""Which workloads run on which host."""
