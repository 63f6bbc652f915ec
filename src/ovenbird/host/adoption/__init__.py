"""Takes a host over from an OVN that was set up by hand."""
