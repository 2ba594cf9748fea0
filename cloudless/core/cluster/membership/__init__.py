"""Pure logic for bootstrapping the etcd cluster and changing its membership.

`bootstrap` creates a new cluster. `autopilot_planner` chooses the autopilot's next step in a running cluster, based on
the current `member_status` and the `member_history` of earlier observations. `stale_member_detection` and
`address_change` handle members that return. Start reading at `bootstrap` or `autopilot_planner`.
"""
