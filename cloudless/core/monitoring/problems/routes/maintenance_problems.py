"""List each maintenance switch as a warning. Its notification is the reminder that the switch is still on."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from cloudless.core.monitoring.cluster_problem import PLANNED, ClusterProblem
from cloudless.core.monitoring.problem_actions import build_action
from cloudless.core.monitoring.problems.catalog import build_problem, join_names
from cloudless.core.monitoring.problems.routes.route_facts import RouteFacts, join_urls, name_of
from cloudless.core.network.external_access.maintenance_status import list_page_urls, list_pending_proxies
from cloudless.core.network.maintenance.lookup import list_all_switches, list_sites
from cloudless.core.text.maintenance_targets import describe_target, format_target

REMINDER_DELAY_MS = 3_600_000


def find_maintenance_problems(facts: RouteFacts, may_see: Callable[[str], bool]) -> Iterator[ClusterProblem]:
    """The user's message is omitted, because clients interpret the backticks and commands in a problem's text."""
    switches = [(namespace, switch) for namespace, switch in list_all_switches(facts.view) if may_see(namespace)]
    pending = [node.id for node in list_pending_proxies(facts.view, facts.proxy_nodes)] if switches else []
    for namespace, switch in switches:
        if not (records := list_sites(facts.view, namespace, switch.workload)):
            continue
        urls, target = list_page_urls(records, facts.proxy_nodes), describe_target(namespace, switch.workload)
        message = f"{target} is in maintenance, so visitors of {join_urls(urls)} see the maintenance page"
        if switch.allow_from:
            message += f", except for {join_names(switch.allow_from)}"
        if pending:
            subject, verb = ("proxies", "have") if len(pending) > 1 else ("proxy", "has")
            message += f"; the {subject} on {join_names(pending)} {verb} not applied the latest change yet"
        arguments = format_target(namespace, switch.workload)
        end = build_action("ingress maintenance off", namespace, switch.workload, arguments=arguments)
        yield build_problem(
            "site-maintenance",
            f"{namespace}/{switch.workload or namespace}",
            message,
            f"To end the maintenance, run {end}.",
            since_ms=switch.since_ms,
            reason=PLANNED if facts.now_ms - switch.since_ms < REMINDER_DELAY_MS else "overdue",
            actions=[end],
            workloads=map(name_of, records),
            routes=urls,
        )
