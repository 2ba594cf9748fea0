"""The handlers for protected volumes, their failovers and their undo snapshots."""
