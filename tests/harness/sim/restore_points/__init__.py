"""Simulate the releases of a Compose project that migrate its data, and the rollbacks that restore it."""
