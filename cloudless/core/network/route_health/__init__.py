"""Decide whether a route is failing, from the responses of one proxy and from probes of the route's tasks.

`evidence` stores the observations, `rules` evaluates them, and `outage` has the states of a route. Start with
`detector`, which connects the three.
"""
