"""Roll back a failed release without a client, unless that would endanger data.

The leader commits the same transaction as a manual rollback, and the workloads are not rolled back separately.
`compose up` waits for the stored decision, so a release is never rolled back after the command has succeeded.

When a new version may have changed a volume's data, the leader stores that fact in the release, because the task may
crash afterward. A release that replaces an unfinished release inherits these protections and its target.

The converter expresses safe releases as ordinary manifest fields, so a stored release keeps the behavior with which it
was deployed.
"""
