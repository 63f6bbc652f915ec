"""The desired state in the Ovenbird database: reading, changing and reverting it."""
