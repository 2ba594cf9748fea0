"""Detect a hanging coordinator and recover by restarting the process or its failed background tasks."""
