"""Back up, verify and prune persistent volumes."""
