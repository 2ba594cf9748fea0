"""Back up, verify and restore the volumes of this node."""
