"""The handlers for persistent volumes."""
