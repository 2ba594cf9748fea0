"""Query the request logs of all nodes. Coordinators store no requests, so any coordinator can respond."""
