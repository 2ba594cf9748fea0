"""Decision logic for backups of persistent volumes.

Users write targets and policies, and the leader keeps one record for each restic repository. A repository refers to a
volume's directory ID. The transaction that completes a move or a failover updates this reference. Any other
new directory gets a new repository, so its backups cannot displace older backups.

A backup that only waits for the cluster state to be stored does not delay the backups of other volumes.
"""
