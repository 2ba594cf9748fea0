"""Store the cluster state and the pushed images and folders in the backup targets."""
