"""Discover coordinators by resolving their configured host names (seeds). Lookups use either direct DNS queries or the
system resolver.

`core.cluster.seeds` parses the seeds, and `seed_resolver` caches the results. Start reading at `dns_lookup`.
"""
