"""All decision logic: compilation, diffing, scheduling, membership and health rules. Pure functions, without I/O."""
