"""Manage users, credentials, certificate authorities and the cluster key."""
