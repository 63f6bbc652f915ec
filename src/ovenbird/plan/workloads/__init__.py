"""The inventory of running workloads, and which of them a change would disconnect."""
