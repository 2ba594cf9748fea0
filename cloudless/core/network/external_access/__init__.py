"""Validate and report how workloads are exposed through host names, ports and aliases.

`endpoint_reservations` detects conflicts during `apply`. `workload_addresses` and `network_warnings` describe a single
workload, and `routes` and `route_checks` describe ingress.
"""
