"""Commands that attach workloads and run programs in them."""
