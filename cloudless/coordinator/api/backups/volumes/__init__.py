"""The API handlers for volume backups."""
