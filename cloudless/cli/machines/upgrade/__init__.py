"""Upgrade the hosts of a cluster over SSH, one service at a time."""
