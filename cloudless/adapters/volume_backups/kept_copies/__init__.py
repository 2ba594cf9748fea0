"""Copies of volumes that survive a power cut, and that a later process can update without reading every file."""
