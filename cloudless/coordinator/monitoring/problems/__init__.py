"""Maintain the list of the cluster's problems on every coordinator. The rules are in `core.monitoring.problems`."""
