"""Switch the routes of a project or a workload to the maintenance page.

The service map carries each switch to the proxies. A proxy reports a digest of the switches that it has applied, so
that a coordinator can compare it with the stored ones.
"""
