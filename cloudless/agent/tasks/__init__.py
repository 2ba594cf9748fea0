"""Run and monitor the tasks on this node.

Start reading at `runner`, which applies each event to the state machine in `core.tasks`, writes the result to the
journal, and dispatches the resulting actions to the modules in `actions`. `orphans` removes unjournaled tasks, `probes`
runs health checks, and `report_buffer` buffers status reports until a coordinator acknowledges them. `components`
connects these modules. This package depends on `agent.state`.
"""
