"""Prepare fresh servers for a cluster: packages, firewall rules, addresses and the timing profile."""
