"""Create the node's service network components and connect them to each other."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.name_server.process import NameServerProcess
from cloudless.agent.network.component_interface import NetworkParts
from cloudless.agent.network.docker_network_monitor import DockerNetworkMonitor
from cloudless.agent.network.encryption.tunnel import Tunnel
from cloudless.agent.network.internal_dns.docker_networks import ContainerNetworks
from cloudless.agent.network.internal_dns.server import NameServer
from cloudless.agent.network.internal_dns.task_dns import TaskDns
from cloudless.agent.network.kernel.network_mode import PlainModeRules, find_plain_mode_reason
from cloudless.agent.network.kernel.rules import KernelRules
from cloudless.agent.network.proxy.proxy import Proxy
from cloudless.agent.network.server_outages import OutageMonitor
from cloudless.core.model.node_condition import NAME_SERVER_DOWN, PROXY_DOWN
from cloudless.core.network.kernel.host_network import is_loopback
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.settings import AgentSettings


async def build_parts(
    settings: AgentSettings,
    agent_id: str,
    tasks: Mapping[str, LocalTask],
    on_changed: Callable[[], None],
    find_cluster_id: Callable[[], str],
    restart_task: Callable[[str, str], None],
) -> NetworkParts:
    """Create the service network components without starting them.

    `tasks` must contain the node's tasks by the time the components start.
    """
    parts = NetworkParts()
    kernel_fault = await find_plain_mode_reason(settings)
    parts.tunnel = tunnel = Tunnel(settings, kernel_fault, on_changed)
    rules = None if kernel_fault else KernelRules(settings, agent_id, tasks, on_changed)
    parts.kernel = rules or PlainModeRules(settings, kernel_fault)
    process = NameServerProcess(settings.data_dir, "0.0.0.0" if rules else "127.0.0.1")
    name_server = NameServer(process, settings.node_id, rules, on_changed)
    parts.names = names = TaskDns(
        name_server, ContainerNetworks(settings, find_cluster_id, tasks.values()), tasks, on_changed, restart_task
    )
    parts.proxy = parts.proxy_control = proxy = Proxy(settings, name_server, on_changed, kernel_mode=rules is not None)
    for kind, health in ((NAME_SERVER_DOWN, name_server.health), (PROXY_DOWN, proxy.health)):
        parts.monitors.append(OutageMonitor(kind, health, SystemClock(), on_changed))
    if settings.docker != "false":
        parts.monitors.append(build_docker_monitor(settings, rules, on_changed))
    parts.start_hooks += [tunnel, names]
    if rules is not None:
        parts.start_hooks.append(rules)  # must be last, because it needs the bridge that the DNS hook creates
        parts.port_discovery = rules
        parts.start_without_map = rules.start_without_map
    return parts


def build_docker_monitor(
    settings: AgentSettings, rules: KernelRules | None, on_changed: Callable[[], None]
) -> DockerNetworkMonitor:
    """Create the monitor for Docker's firewall rules. `rules` is None in plain mode."""
    needs_open_binding = rules is None and not is_loopback(settings.advertise_address or settings.listen_address)
    monitor = DockerNetworkMonitor(
        settings.docker_host, SystemClock(), on_changed, needs_open_binding=needs_open_binding
    )
    if rules is not None:
        monitor.on_rules_checked = rules.set_docker_rules_missing
        rules.on_host_changed = monitor.request_check
    return monitor
