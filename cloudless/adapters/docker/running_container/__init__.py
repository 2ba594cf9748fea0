"""Access the container of a running task. The agent imports the operations that users request on first use."""
