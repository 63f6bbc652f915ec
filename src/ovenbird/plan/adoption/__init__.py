"""What the adoption of an existing OVN keeps, changes and refuses."""
