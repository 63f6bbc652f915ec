"""What both database modes share: the lineage of a copy, and the terms of active-backup databases. Pure."""
