"""Evaluates a run record against limits and invariants."""
