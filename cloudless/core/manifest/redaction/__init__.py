"""Redact the credentials in manifests."""
