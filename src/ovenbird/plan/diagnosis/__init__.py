"""The findings of `ovenbird check`, and the choice of connectivity probes."""
