"""Start the coordinator's etcd member. The member bootstraps a new cluster, joins a cluster, or restarts from existing
data.

This package uses `membership`, `identity` and `peers`. It runs before the replicated state is available. Start with
`startup_mode`, which has a table of the startup paths.
"""
