"""Stream, replay and upgrade PostgreSQL databases with the programs in their own images.

::

    server ◄─ loopback ─ source's agent ◄─ gRPC ─ receiver's agent ◄─ Unix socket ─ pg_receivewal ─► spool ─► restic

The containers have no network. The role's password is random, and the data contains only its hash, so nothing in a copy
gives access to the stream. `core.backups.wal` has the decisions.
"""
