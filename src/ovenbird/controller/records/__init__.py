"""Other records in the Ovenbird database."""
