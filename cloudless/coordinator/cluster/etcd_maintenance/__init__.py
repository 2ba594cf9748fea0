"""Compact and defragment etcd, and monitor its free space.

`controllers.etcd_maintenance` decides when the leader runs these operations. Start with `compaction`.
"""
