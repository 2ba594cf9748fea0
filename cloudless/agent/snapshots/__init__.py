"""Capture, store and transfer the snapshots of protected volumes."""
