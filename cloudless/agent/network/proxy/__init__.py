"""The node's HTTP reverse proxy.

`proxy` derives a plan from the service map, and `supervisor` runs a Caddy process that serves the plan.
`request_holder` keeps requests waiting while a service has no ready task.
"""
