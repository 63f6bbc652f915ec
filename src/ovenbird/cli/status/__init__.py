"""Commands that show the cluster's health, events and metrics, and that pause it."""
