"""Compute the list of the cluster's problems, from which every status view is derived.

`problem_list` combines the problems of coordinators, nodes, backups and workloads. `catalog` defines their kinds.

Every coordinator computes the list from the cluster state and its own observations, so the list is available without a
leader and is never stored. Coordinators share their observations in peer heartbeats: self-checks, connections to the
proxies' ports, lookups of the routes' host names, and missing backup files. To explain why tasks have no node, the
analysis runs the real planner for a bounded number of tasks.
"""
