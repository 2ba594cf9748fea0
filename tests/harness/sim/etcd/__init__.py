"""The simulated store: etcd in memory, its members, and who cares for them."""
