"""What Ovenbird stores for itself."""
