"""Restore volumes from their backups: select the backup, record the request, choose a node and switch the data.

A restore is a request in the volume's record. A deleted volume gets a record without a node to carry the request. A
failed request stays in the record, which prevents a task from creating an empty volume. A completed request also stays,
so that a repeated command is recognized.

Free disk space is not part of the cluster state, so a coordinator queries the agents before it chooses a node.
"""
