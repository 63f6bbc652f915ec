"""Decisions about one host's switch configuration, announcements and routes."""
