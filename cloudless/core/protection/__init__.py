"""Plan the protection of a whole project, and report which failures it survives."""
