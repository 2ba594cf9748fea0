"""The handlers for job runs and notifications."""
