"""The `ovenbird lab` and `ovenbird drill` commands."""
