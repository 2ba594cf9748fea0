"""Decision logic for recovering a cluster from a backup target after all hosts were lost."""
