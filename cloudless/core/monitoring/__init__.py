"""Detect, predict and report problems, and summarize the use of resources."""
