"""Gateway-only tasks: health checks, announcements, BGP routes and planned moves."""
