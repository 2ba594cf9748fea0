"""The commands that maintain the hosts of a cluster over SSH."""
