"""Make routes of the labels that a project has for Traefik. The cluster's proxy takes Traefik's place."""
