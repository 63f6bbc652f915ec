"""The desired state and what is derived from it: the inventory, gateway ports, NB names and row types."""
