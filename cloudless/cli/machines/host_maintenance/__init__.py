"""Reboot and retire hosts. These modules combine SSH commands with `client.operations.host_maintenance`.

An SSH host is accepted only if it has the node's certificate.

During `node reboot`, the label `cloudless.io/reboot` records the previous cordon state, and makes the leader evict only
stateless tasks. The file `/run/cloudless-planned-reboot` makes the agent resume the other tasks regardless of their
restart policy.
"""
