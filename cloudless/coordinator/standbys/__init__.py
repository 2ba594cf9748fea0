"""Replicate protected volumes to their standbys, and carry out failovers, planned moves and reverts."""
