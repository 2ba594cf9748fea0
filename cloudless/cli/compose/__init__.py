"""What the `compose` commands do."""
