"""Explain what uses the disks of nodes and the backup targets, and how to free each item."""
