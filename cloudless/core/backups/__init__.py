"""Decision logic for backups of volumes and of the cluster state, for restores, and for disaster recovery."""
