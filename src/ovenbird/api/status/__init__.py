"""The cluster's health and events."""
