"""Drills: inject faults into real daemons under verified load, and report the outage seen by workloads."""
