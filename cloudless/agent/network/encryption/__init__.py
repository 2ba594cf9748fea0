"""The encrypted tunnel to the other nodes. `core.network.encryption` explains the design."""
