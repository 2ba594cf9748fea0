"""Undo snapshots that are full copies of their volumes, and therefore need no pool."""
