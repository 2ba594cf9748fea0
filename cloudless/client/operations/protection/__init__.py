"""Protect whole projects, and clean up after their failovers."""
