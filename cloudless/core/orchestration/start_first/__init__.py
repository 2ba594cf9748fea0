"""Decide and predict whether an update starts a new task before it stops the old task."""
