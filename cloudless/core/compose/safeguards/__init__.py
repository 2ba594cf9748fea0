"""Detect deployments that endanger data, and changes that are almost certainly mistakes.

The CLI and the console each collect `facts`, and apply the rules in `table`. They differ only in how they ask.
"""
