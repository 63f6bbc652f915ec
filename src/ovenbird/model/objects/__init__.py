"""The kinds that users declare."""
