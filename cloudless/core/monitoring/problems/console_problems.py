"""Report a published console that is not served by all coordinator hosts, or whose certificate is failing."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problem_actions import build_action
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.network.console.status import ConsoleState, describe_console
from cloudless.core.state.cluster_view import View


def find_console_problems(view: View, now_ms: int) -> Iterator[ClusterProblem]:
    status = describe_console(view, now_ms)
    if status.state in (ConsoleState.DEGRADED, ConsoleState.UNAVAILABLE):
        state = status.state.value.lower()
        message = f"the published console is {state}: {status.problem}"
        details = build_action("console status")
        fix = f"{status.hint[:1].upper()}{status.hint[1:]}. For details, run {details}."
        # A faulty certificate must be notified even while a node is offline.
        servers = () if status.certificate and status.certificate.problem else status.servers
        causes = [f"node-offline/{server.node_id}" for server in servers if not view.nodes[server.node_id].reachable]
        yield build_problem(f"console-{state}", "", message, fix, causes=causes, actions=[details])
