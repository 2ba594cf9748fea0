"""Roll back a failed release without a client, unless that would endanger data."""
