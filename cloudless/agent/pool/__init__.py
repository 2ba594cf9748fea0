"""Store protected volumes in the Btrfs pool of this node. An agent without a pool imports only `loader`."""
