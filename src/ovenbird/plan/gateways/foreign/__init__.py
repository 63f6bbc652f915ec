"""The gateway lists of routers that other systems have created."""
