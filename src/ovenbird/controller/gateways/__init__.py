"""Gateway scheduling in the active controller: placement, planned moves and history."""
