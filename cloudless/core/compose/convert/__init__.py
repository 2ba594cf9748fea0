"""Make workloads of a Compose project, and say of each of its lines what became of it. Start at `conversion`."""
