"""What simulated processes say to each other: the network, calls, streams and their certificates."""
