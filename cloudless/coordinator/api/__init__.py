"""Request handlers for the coordinator's gRPC services and DNS server.

Each module implements one service or a part of one. A handler validates the request, reads or writes the state, and
responds.

This package may import all lower layers, but never `bootstrap` or `controllers`. Start reading at `state_access`, which
handles all reads and writes. `workloads` is a typical service, and `handler_table` registers all handlers.
"""
