"""What a gateway host does: health checks, announcements and planned moves."""
