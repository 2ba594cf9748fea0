"""Store protected volumes in the node's Btrfs pool, and replicate their snapshots."""
