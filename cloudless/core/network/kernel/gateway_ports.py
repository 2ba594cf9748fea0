"""Find the ports of a node that containers use through `host-gateway`, and that ufw must therefore allow.

The usual rules for Docker name `docker0` or 172.16.0.0/12, and do not match the networks that cloudless creates.
firewalld needs no rule, because Docker adds all of its bridges to a zone that accepts every connection.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import replace
from ipaddress import IPv4Network

from cloudless.core.model import HOST_GATEWAY, TaskDesired, TaskSpec
from cloudless.core.network.internal_dns.docker_networks import bridge_name
from cloudless.core.network.kernel.firewall import ANYWHERE, UFW, UNKNOWN_PORT, Firewall, FirewallRule, Opening, is_open
from cloudless.core.network.kernel.forwarding_rules import PORTS, list_published_here
from cloudless.core.network.kernel.host_network import Host
from cloudless.core.network.service_map import ServiceMap

_DOCKER_BRIDGE = "docker0"
_DOCKER_NETWORKS = IPv4Network("172.16.0.0/12")
_SCHEME_PORTS = {"http": 80, "https": 443, "mysql": 3306, "postgres": 5432, "postgresql": 5432, "redis": 6379}


def list_gateway_openings(
    services: ServiceMap, host: Host, tasks: Iterable[TaskDesired], container_range: str
) -> Iterator[Opening]:
    """Yield the openings that the tasks need. A published port needs none, and neither does a port that is open for
    UDP, because an address does not reveal its protocol.
    """
    if host.firewall is None or host.firewall.name != UFW:
        return
    containers = IPv4Network(container_range)
    published = {port.number for port, _, _ in list_published_here(services, host)}
    for task in filter(_uses_gateway, tasks):
        link = bridge_name(task.namespace)
        subnets = (address for bridge in host.bridges if bridge.name == link for address in bridge.addresses)
        source = IPv4Network(next(subnets, containers), strict=False)
        advised = containers if source.subnet_of(containers) else source
        numbers = _list_named_ports(task.spec) or _list_ports_open_to_docker(host.firewall, source, link)
        for number in sorted(numbers - published):
            service = f"{task.namespace}/{task.workload}"
            opening = Opening("tcp", number, number, source, advised=(advised,), link=link, client=service)
            if not is_open(host.firewall, replace(opening, protocol="udp")):
                yield opening


def _uses_gateway(task: TaskDesired) -> bool:
    container = task.spec.container
    is_routed = not (container.host_network or container.no_network or container.restricts_egress)
    return is_routed and HOST_GATEWAY in container.extra_hosts.values()


def _list_named_ports(spec: TaskSpec) -> set[int]:
    """Return the ports in addresses and URLs, and in pairs of variables such as DB_HOST and DB_PORT."""
    names = [name for name, address in spec.container.extra_hosts.items() if address == HOST_GATEWAY]
    hosts = "|".join(map(re.escape, names))
    text = " ".join((*spec.command, *spec.args, *spec.env.values()))
    numbers = re.findall(rf"(?<![\w.-])(?:{hosts}):([0-9]{{1,5}})\b", text)
    for variable, value in spec.env.items():
        if value in names:
            port_variable = re.sub("HOST(NAME)?$", "PORT", re.sub("host(name)?$", "port", variable))
            numbers += re.findall("^[0-9]{1,5}$", spec.env.get(port_variable, ""))
    schemes = re.findall(rf"\b([a-z]{{1,10}})://(?:[^\s/@]*@)?(?:{hosts})(?![\w.:-])", text)
    defaults = {_SCHEME_PORTS[scheme] for scheme in schemes if scheme in _SCHEME_PORTS}
    return defaults | {number for number in map(int, numbers) if number in PORTS}


def _list_ports_open_to_docker(firewall: Firewall, source: IPv4Network, link: str) -> set[int]:
    """Infer the ports of a task that names none, until the administrator has added a rule for the task's network."""
    rules = [rule for rule in firewall.rules if rule.allows and rule.protocol in ("", "tcp")]
    if any(_is_specific_to(rule, source, link) for rule in rules):
        return set()
    for_docker = (rule for rule in rules if rule.link == _DOCKER_BRIDGE or _has_docker_source(rule))
    return {rule.ports[0] if len(rule.ports) == 1 else UNKNOWN_PORT for rule in for_docker}


def _has_docker_source(rule: FirewallRule) -> bool:
    """A private network of a provider can also be inside 172.16.0.0/12, but it does not contain Docker's default."""
    return rule.source.subnet_of(_DOCKER_NETWORKS) and IPv4Network("172.17.0.0/24").subnet_of(rule.source)


def _is_specific_to(rule: FirewallRule, source: IPv4Network, link: str) -> bool:
    return bool(rule.link or rule.source != ANYWHERE) and source.subnet_of(rule.source) and rule.matches_link(link)
