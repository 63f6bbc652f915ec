"""Raft membership: bootstrap, quorum, election timers, consistency and recovery."""
