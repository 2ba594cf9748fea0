"""Administer the control plane: its status, members, settings and upgrades."""
