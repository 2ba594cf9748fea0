"""Resolve, convert and plan a Compose project whose files and variables are all part of a request."""
