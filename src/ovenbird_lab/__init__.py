"""Labs and drills: complete clusters on one machine, with fault injection and measurement.

Only the CLI imports this.
"""
