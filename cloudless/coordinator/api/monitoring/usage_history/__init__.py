"""Read the usage history from the agents."""
