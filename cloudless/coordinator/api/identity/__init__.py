"""The handlers for enrollment, users, credentials and keys."""
