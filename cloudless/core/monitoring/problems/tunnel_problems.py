"""Report the pairs of nodes whose tunnel is broken. A node without any working tunnel reports a condition instead."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.model.network.encryption import ON
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.network.encryption.tunnel_status import OFF_COMMAND, find_broken_pairs, get_tunnel
from cloudless.core.network.settings import encryption_of
from cloudless.core.state.cluster_view import View


def find_tunnel_problems(view: View) -> Iterator[ClusterProblem]:
    if encryption_of(view).state != ON:
        return
    tunnels = {node.id: get_tunnel(node) for node in view.nodes.values() if node.reachable and not node.is_isolated}
    fix = f"Remove the cause, or run {OFF_COMMAND}."
    for node_id, tunnel in sorted(tunnels.items()):
        if tunnel.error:
            yield build_problem("tunnel-broken", node_id, f"node {node_id}: {tunnel.error}", fix, nodes=[node_id])
    for pair, message in find_broken_pairs(tunnels).items():
        effect = "Services on these nodes cannot reach each other."
        yield build_problem("tunnel-broken", "+".join(pair), message, f"{effect} {fix}", nodes=list(pair))
