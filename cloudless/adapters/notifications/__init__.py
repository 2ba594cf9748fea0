"""Send notifications with Apprise, and heartbeats over HTTP, from short-lived subprocesses."""
