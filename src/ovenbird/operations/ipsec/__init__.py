"""The operation that turns the encryption of tunnels on or off."""
