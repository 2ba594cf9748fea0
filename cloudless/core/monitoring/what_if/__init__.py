"""Predict the effects of losing nodes by running the planners on a copy of the cluster state.

The report is the difference between the two states, so a new scheduling rule needs no change in this package.
"""
