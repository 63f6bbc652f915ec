"""Whether a gateway may forward now, also without a controller."""
