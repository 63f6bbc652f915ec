"""Join, upgrade, replacement and removal of hosts."""
