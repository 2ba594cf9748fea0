"""The steps by which a deployment takes over a project from the local Docker."""
