"""Test whether the credentials of an S3 target can destroy the earlier versions of its files."""
