"""What all commands share: output, options, completion, and the choice of a server."""
