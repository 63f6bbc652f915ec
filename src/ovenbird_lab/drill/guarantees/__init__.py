"""The drill that measures the table of guarantees: each gateway event, on each uplink and layout."""
