"""Find the coordinators whose hosts are shutting down.

systemd stops such a coordinator only after the agent on the same host has stopped its tasks. The agent's condition
announces the shutdown much earlier. A coordinator without an agent is stopped immediately and needs no announcement.
"""

from __future__ import annotations

from cloudless.core.model.node_condition import find_shutdown
from cloudless.core.network.external_access.system_ports import find_colocated_nodes
from cloudless.core.state import View


def list_shutting_down(view: View) -> frozenset[str]:
    """Return the IDs of the coordinators that are about to stop with their hosts.

    The condition stays until the agent is back, so it does not apply to a coordinator that has started since. Both
    times come from the same host's clock.
    """
    return frozenset(
        coordinator.id
        for node in view.nodes.values()
        if node.info is not None and (shutdown := find_shutdown(node.info.conditions))
        for coordinator in view.coordinators.values()
        if find_colocated_nodes(coordinator, {node.id: node.info}) and coordinator.started_at_ms <= shutdown.since_ms
    )
