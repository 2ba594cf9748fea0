"""Maintain the list of problems and send notifications. The decisions are made in `core.monitoring`."""
