"""Plan the routes that a node's proxy serves (`served_routes`) and generate their Caddy configuration (`config`).

Caddy looks up tasks through the node's name server, so tasks can change without a reload. The health endpoint checks
for a file that the agent writes during a drain or a shutdown, so these need no reload either.
`holds` decides how long requests wait for a service without a ready task, and `hold_handlers` makes them wait.

A sticky route's cookie is a hash of the task's DNS name and port, which are the same on every node. Streams on such a
route use the task's ordinary name, so they count as requests during a drain.

A request for a named host never falls through to the route for any host (`*`), which may belong to another namespace.
"""
