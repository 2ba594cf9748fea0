"""The handlers for events, notifications, silences, resource usage and what-if analysis."""
