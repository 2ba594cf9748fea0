"""Keep the data of a project as it was just before a release, and restore it together with the code.

::

    the release declares a point ─► snapshots ─► the old version stops ─► refresh ─► the new version starts
             `selection`                                 `write_evidence`

    the release fails, or a user asks ─► the clients stop ─► the databases stop ─► one change switches code and data
             `rollback_requests`                                `rollback_steps`

A point consists of ordinary undo snapshots (`core.standbys.snapshot_orders`). The first snapshots are taken while the
old version runs, so a failure changes nothing. They are refreshed only if all clients of the data stop before the first
new task exists. Only such a point can be restored automatically, and only if the final reports of all tasks prove that
nobody has used the data since.

The data that a rollback displaces is the point of the rollback's own release, so the same operation undoes a rollback.
"""
