"""The HTTP API: parses a request, calls a use case and renders the response."""
