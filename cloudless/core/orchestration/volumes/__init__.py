"""What is decided about persistent volumes by where their tasks could run."""
