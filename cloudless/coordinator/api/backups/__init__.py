"""The handlers for backups, restores and disaster recovery."""
