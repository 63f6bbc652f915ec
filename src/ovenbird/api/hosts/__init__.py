"""API endpoints for hosts and their database members: listing, joining, removal and maintenance."""
