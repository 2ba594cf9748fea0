"""Make one project of Compose files, as Docker Compose does; start at `resolution`."""
