"""The table of ordinary events, in which no gateway is broken, beside stock OVN."""
