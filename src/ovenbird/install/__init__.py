"""Installs Ovenbird on a host and joins it to a cluster: preflight checks, system files and the agent's service."""
