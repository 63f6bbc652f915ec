"""Compiles the desired state into NB rows, and computes the difference from the actual rows."""
