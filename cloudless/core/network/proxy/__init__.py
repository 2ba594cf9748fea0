"""What a node's proxy serves (`plan`), and the configuration of Caddy that says so (`config`)."""
