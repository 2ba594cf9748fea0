"""Look up the digests of registry images through the Docker engines of the nodes."""
