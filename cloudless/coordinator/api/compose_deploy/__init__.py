"""Deploy and remove Compose projects for clients that have no checkout, such as the web console."""
