"""Cluster-internal DNS: the records that a node's name server serves, and the resolver settings of tasks.

Start reading at `record_table`.
"""
