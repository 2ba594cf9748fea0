"""Decide how the write-ahead log (WAL) of PostgreSQL is streamed, archived and selected for a restore.

A *stream* is a sequence of segments without a gap, from one timeline of one directory to one receiver. Anything else,
such as a failover, a restore or a long outage, ends the stream. The next stream starts with a new *base backup*, which
is an ordinary backup of the volume's files. A replay therefore never combines the logs of two servers.

The receiver uses no replication slot and is never synchronous, so it cannot fill the database's disk or delay a commit.
Its uploads go to a separate repository, which the long checks of the volume's repository do not lock.
"""
