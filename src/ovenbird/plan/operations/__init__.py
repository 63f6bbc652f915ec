"""Multi-step operations: upgrades, database conversion, enabling TLS and RBAC, and backup retention."""
