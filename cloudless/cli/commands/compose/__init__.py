"""`compose …`: run the project of a Compose file, with the habits of `docker compose`."""
