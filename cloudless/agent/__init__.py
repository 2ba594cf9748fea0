"""The agent, which runs the tasks that coordinators assign to its node and reports their status.

Start reading at `runtime`, which runs the agent. `components` connects the subpackages, and `startup` starts them.
`coordinators` maintains the sessions, `tasks` runs the tasks, `api` serves requests from coordinators, and `state`
stores data on disk. The task state machine is in `core.tasks`.
"""
