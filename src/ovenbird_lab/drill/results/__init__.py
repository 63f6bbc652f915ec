"""Results of runs: verdicts with their rules, statistics over repeats, and comparisons."""
