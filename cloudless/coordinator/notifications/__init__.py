"""Send notifications and heartbeats. The decisions are made in `core.notifications`."""
