"""Convert pre-deploy hooks and scheduled jobs."""
