"""Run and monitor the tasks on this node.

Start reading at `runner`, which applies each event to the state machine in `core.tasks`, writes the result to the
journal, and executes the resulting actions. `task_starter` and `task_stopper` start and stop attempts, `start_blockers`
delays starts, `orphans` removes unjournaled tasks, `probes` runs health checks, and `report_buffer` buffers
status reports until a coordinator acknowledges them. This package depends on `agent.state`.
"""
