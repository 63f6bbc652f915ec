"""Multi-step operations on a cluster: one stored record each, resumed by the agent (ADR 0033)."""
