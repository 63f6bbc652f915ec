"""The shutdown, removal and reset of this host."""
