"""Renews and fetches this host's keys and certificate."""
