"""Configure, run, list and restore the backups of volumes."""
