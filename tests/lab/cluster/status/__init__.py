"""Status, diagnosis and drills."""
