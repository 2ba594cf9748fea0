"""Track the etcd member list, supervise the local member, and let a coordinator leave the cluster.

This package uses `election`, `identity`, `peers` and `state`. Start with `members`. The leader adds, promotes and
removes members automatically in `controllers.autopilot`.
"""
