"""Coordinate the access of tasks to volumes, and delete volumes after their last task has exited."""
