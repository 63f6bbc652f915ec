"""The rules that `apply` and `ovenbird check` share. `rules` runs them."""
