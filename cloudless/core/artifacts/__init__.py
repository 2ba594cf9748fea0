"""Artifacts: images and folders that a person has pushed. Their content is on nodes, never in the store."""
