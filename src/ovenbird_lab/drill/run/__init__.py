"""Runs drills, from setup to cleanup."""
