"""Predict the effects of losing nodes by running the planners on a copy of the cluster state."""
