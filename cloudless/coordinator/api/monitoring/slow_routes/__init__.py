"""Diagnose slow routes from the measurements of the agents."""
