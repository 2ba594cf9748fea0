"""Operate the control plane: the etcd members, the leader election and the connections between coordinators."""
