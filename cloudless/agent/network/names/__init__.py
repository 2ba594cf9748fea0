"""Names for this node's tasks: `server` keeps the name server, `task_names` sets each task up to find others."""
