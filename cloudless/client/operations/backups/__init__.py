"""Manage the backups of volumes and of the cluster state, and recover a cluster from them."""
