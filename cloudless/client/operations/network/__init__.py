"""Manage the service network, HTTP routes, their certificates and their public DNS records."""
