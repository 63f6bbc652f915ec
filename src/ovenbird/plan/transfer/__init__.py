"""Imports networks from another OVN deployment."""
