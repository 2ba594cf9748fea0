"""Back up, verify and prune persistent volumes. A coordinator imports these modules on first use."""
