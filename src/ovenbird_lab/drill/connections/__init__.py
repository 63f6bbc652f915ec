"""The drill that counts the established connections that survive a gateway change."""
