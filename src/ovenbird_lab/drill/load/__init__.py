"""The traffic and API writes that run during a drill."""
