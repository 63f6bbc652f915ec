"""Reconciles NB with the desired state."""
