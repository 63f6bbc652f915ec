"""Endpoints of declared objects, their history and their workloads."""
