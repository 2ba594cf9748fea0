"""Complete the recovery of a cluster whose state was restored from a backup target."""
