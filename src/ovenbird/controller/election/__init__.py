"""Election of the active controller, and checks that it stays healthy."""
