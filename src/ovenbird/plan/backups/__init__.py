"""Which backups to keep, and what a restore takes from one."""
