"""Access the containers and the data of a Compose project in this machine's Docker engine."""
