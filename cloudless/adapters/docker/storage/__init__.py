"""Prepare and preserve the files of containers: their volumes and their writable layer."""
