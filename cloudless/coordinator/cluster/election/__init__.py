"""Elect the leader among the coordinators and measure how long a failover takes.

This package depends only on `state`. Start reading at `leadership`. The election logic itself is in
`core.cluster.election`.

A new leader starts its controllers only after its replica has reached the revision of its election key. A leader that
cannot renew its lease for two thirds of the lease duration stops leading, so it has stopped before the lease expires.
It also steps down if a controller loses its connection to etcd, or if etcd rejects a write because the term has ended.
A coordinator whose host is shutting down leaves the election, unless no other coordinator can lead.
"""
