"""Explain how to open the ports of a host whose own iptables rules reject them, as on Oracle Cloud's images."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.cli.machines.preparation.plan import HostPlan, Plan
from cloudless.core.network.port_ranges import TASK_PORTS


def describe_iptables_fix(host: HostPlan, plan: Plan) -> Iterator[str]:
    rules = list(_list_rules(host, plan))
    yield f"On {host.name}, the iptables rule `{host.firewall.blocking_rule}` blocks all ports that are not allowed."
    yield "  Run these commands there as root:"
    yield from (f"    iptables -I INPUT {rule}" for rule in rules)
    yield "  To keep the ports open after a reboot, add these lines above the INPUT rules in /etc/iptables/rules.v4:"
    yield from (f"    -A INPUT {rule}" for rule in rules)


def _list_rules(host: HostPlan, plan: Plan) -> Iterator[str]:
    ports = host.ports
    if ports.public:
        yield f"-p tcp -m multiport --dports {','.join(map(str, sorted(ports.public)))} -j ACCEPT"
    peers = ",".join(other.address for other in plan.hosts if other is not host and "." in other.address)
    if not peers:
        return
    internal = ",".join(map(str, sorted((*ports.etcd, *ports.monitoring, *ports.agent))))
    yield f"-s {peers} -p tcp -m multiport --dports {internal} -j ACCEPT"
    if ports.agent:
        for protocol in ("tcp", "udp"):
            yield f"-s {peers} -p {protocol} --dport {TASK_PORTS[0]}:{TASK_PORTS[-1]} -j ACCEPT"
