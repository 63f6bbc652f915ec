"""The watchers and writers of a gateway's forwarding decision."""
