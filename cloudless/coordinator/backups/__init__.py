"""Run the backups of volumes and of the cluster state. The decisions are made in `core.backups`."""
