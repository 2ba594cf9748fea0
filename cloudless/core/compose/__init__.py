"""Compose files: `resolve` makes one project of them, `convert` makes workloads of that."""
