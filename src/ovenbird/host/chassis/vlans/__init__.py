"""The VLAN networks of one chassis."""
