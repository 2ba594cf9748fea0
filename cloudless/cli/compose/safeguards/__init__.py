"""Check and confirm the steps of a deployment that replace, delete or abandon data."""
