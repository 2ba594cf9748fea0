"""Detect changes that are almost certainly mistakes. `up`, `plan` and the console show them as one list of risks."""
