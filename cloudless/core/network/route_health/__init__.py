"""Decide whether a route is failing, from the responses of one proxy and from probes of the route's tasks."""
