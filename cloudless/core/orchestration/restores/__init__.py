"""Restore volumes from their backups: select the backup, record the request, choose a node and switch the data."""
