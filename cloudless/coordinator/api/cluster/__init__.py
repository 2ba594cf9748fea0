"""The handlers for the status, members and upgrades of the control plane."""
