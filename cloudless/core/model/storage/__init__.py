"""The records of volumes, artifacts and backups."""
