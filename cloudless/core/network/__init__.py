"""The service network: the map that every node gets, and what its kernel, name server and proxy make of it.

Start at `service_map`.
"""
