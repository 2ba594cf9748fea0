"""Detect slow routes, and name their bottlenecks.

Once a minute, the leader applies `slowdown_rule` to the response times of each route, and stores the result with a
`bottleneck` (`records`). The `route-slow` problem is derived from that record alone, so it survives a leader change.
The doctor and the console request a fresh diagnosis, which also covers the slow routes that raise no warning.
"""
