"""Create and verify backups of the cluster state, and copy them between the coordinators."""
