"""Processes on this host: short commands with a deadline, and daemons that are started, adopted and supervised.

`host`, `central` and `agent` build on this package and define which daemons exist. It must not know about databases,
bridges or roles.
"""
