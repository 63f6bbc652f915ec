"""The agent, which runs on every host: it starts and supervises the tasks that the host's roles need."""
