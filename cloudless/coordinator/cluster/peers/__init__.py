"""Connect coordinators to each other to exchange heartbeats and status, and to detect a failed leader.

This package depends on `agents` and `state`. Start reading at `heartbeat_connections`. `one_shot_rpc` makes single RPCs
to coordinators that may not belong to a cluster yet.
"""
