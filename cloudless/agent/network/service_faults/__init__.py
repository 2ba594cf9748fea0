"""Detect failing routes, closed ports and paused tasks, and report them in the node's network status."""
