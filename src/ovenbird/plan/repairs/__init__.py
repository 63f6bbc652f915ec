"""When an agent kills or restarts a daemon, or makes ovn-controller recompute (ADR 0047)."""
