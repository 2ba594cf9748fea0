"""Observe the writes and the database connections of a task, without cgroup controllers or calls to Docker."""
