"""Run restic, which stores the backups of volumes."""
