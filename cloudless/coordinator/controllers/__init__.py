"""Controllers are the reconciliation loops that run only on the leader.

Each controller reads the cluster state, calls a planner in `cloudless.core` and commits the resulting changes. This
package may import the lower layers of the coordinator, but never `api`.

Start reading at `controller`, then `node_liveness`, which is a simple example. `workload_scheduler` places tasks.
`background_tasks` lists all controllers that run during a term.
"""
