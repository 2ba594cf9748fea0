"""Publish the ready endpoints of workloads through the API and the coordinator's DNS server."""
