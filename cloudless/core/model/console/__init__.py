"""The records of the web console."""
