"""What an operator can see of this host's workloads: counters, logged drops and packets."""
