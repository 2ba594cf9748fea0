"""How workloads are exposed, as people meet it: who may have a host, port or alias, and why one does not answer.

`claims` decides at `apply`. `entries` and `faults` tell of one workload, `routes` and `route_checks` of ingress.
"""
