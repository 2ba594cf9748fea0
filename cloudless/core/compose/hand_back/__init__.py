"""The decisions of `compose down --hand-back`, which returns a project and its data to Docker Compose."""
