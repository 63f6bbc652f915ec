"""Workload interfaces on one host."""
