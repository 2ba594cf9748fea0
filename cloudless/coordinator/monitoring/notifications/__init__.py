"""Send notifications and heartbeats. The decisions are made in `core.monitoring.notifications`.

Normally, the leader sends. Without a leader, the reachable voter with the lowest ID sends, preferring voters whose etcd
member is healthy. A new sender waits so that the previous sender can store its deliveries, unless the sender keeps
changing. Each delivery runs Apprise in a new subprocess.

The events in `NOTIFIED_EVENTS` have no lease. The garbage collector deletes them after two hours, once every
destination has queued them. The limit on the number of events still applies, and removes unqueued events last.
"""
