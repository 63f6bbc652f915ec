"""The controller turns declared objects into NB rows. It is elected with a lock and fenced with an epoch."""
