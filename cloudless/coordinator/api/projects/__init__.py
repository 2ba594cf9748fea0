"""The project summaries that the home page of the web console shows."""
