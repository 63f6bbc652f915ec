"""Election of the active controller."""
