"""Creating and joining a cluster: the CA, tokens and preflight checks."""
