"""The desired state, and what follows directly from declared objects."""
