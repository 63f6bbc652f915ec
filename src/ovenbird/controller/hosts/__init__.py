"""The stored records of hosts: join tokens, installations and heartbeat locks."""
