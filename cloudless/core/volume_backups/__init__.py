"""Decision logic for backups of persistent volumes."""
