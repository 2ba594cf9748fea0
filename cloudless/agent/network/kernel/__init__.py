"""Service addresses, published ports and closed ports in this node's kernel. Start at `rules`."""
