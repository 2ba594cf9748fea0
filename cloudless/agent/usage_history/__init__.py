"""Record the usage history of this node, its workloads and its routes."""
