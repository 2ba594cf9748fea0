"""Manage Btrfs subvolumes, snapshots and pool files."""
