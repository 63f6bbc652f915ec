"""What a gateway probes, and what it concludes from the replies."""
