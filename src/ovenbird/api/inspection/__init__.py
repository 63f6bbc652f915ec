"""Looks at workloads: their traffic, their logged drops and their packets."""
