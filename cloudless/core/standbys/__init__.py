"""Decide how protected volumes are replicated, failed over, moved and reverted."""
