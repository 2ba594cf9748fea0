"""By which names and ports a service is reached, and by whom."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from cloudless.core.compose.convert.amounts import is_number
from cloudless.core.compose.convert.draft import Draft
from cloudless.core.compose.convert.ledger import Line
from cloudless.core.compose.convert.values import Facts
from cloudless.core.compose.names import name_object

_EVERYWHERE = (None, "", "0.0.0.0", "::")
_NO_ADDRESSES = "is not supported: the cluster gives out addresses, and services find each other by name"


def convert_network(draft: Draft, facts: Facts) -> None:
    mode = draft["network_mode"]
    if mode.value == "host":
        draft.put("hostNetwork", True, mode)
        for key in ("ports", "expose", "container_name"):
            draft[key].pass_over("has none on the host's network")
        return
    mode.allow("bridge", "default", otherwise="is not supported: services may run on different nodes; only host is")
    draft.put("discoverPorts", True)
    for port in draft["ports"]:
        _convert_port(draft, port, facts)
    for exposed in draft["expose"]:
        number, _, protocol = str(exposed.value).partition("/")
        if is_number(number):
            declare_port(draft, int(number), protocol or "tcp", exposed)
        else:
            exposed.honour("every port that it listens on is reached")
    _convert_names(draft)
    draft["deploy"]["endpoint_mode"].allow("vip", otherwise="is not supported: a name has one address for all tasks")


def convert_links(draft: Draft, drafts: Mapping[str, Draft]) -> None:
    for link in draft["links"]:
        service, _, alias = link.value.partition(":")
        if alias and service in drafts:
            _add_alias(drafts[service], alias)
        link.honour(f"{alias or service} is a name of {service}")


def convert_networks(networks: Line, *, has_routes: bool) -> None:
    """Judge the project's own list of networks. With `has_routes`, an external one was there for Traefik."""
    for network in networks:
        if network["external"].value and has_routes:
            network.differ("joins only this project's services: routes need no network in common with the proxy")
        elif network["external"].value:
            cure = "give those that others need `x-cloudless: {networks: [cluster, default]}`"
            network["external"].refuse(f"is not supported: a network joins the services of one project; {cure}")
        network["external"].honour("it is the project's own")
        network["driver"].allow("bridge", "overlay", "default", otherwise="must be bridge or overlay")
        network["internal"].allow(False, otherwise="is not supported: tasks can always reach the internet")
        network["enable_ipv4"].allow(True, otherwise="is not supported: services have IPv4 addresses")
        network["enable_ipv6"].allow(False, otherwise="is not supported: services have IPv4 addresses")
        network["ipam"].allow({}, {"driver": "default"}, otherwise=_NO_ADDRESSES)
        network["name"].honour("it is a network of the namespace")
        for key in ("labels", "attachable"):
            network[key].pass_over("concerns only Docker's own list of networks")


def declare_port(draft: Draft, number: int, protocol: str, *lines: Line) -> dict[str, Any]:
    """Return the manifest's entry for a port of the container, which is added if it is not there."""
    name = f"{protocol}-{number}"
    where = "hostPort" if draft.spec.get("hostNetwork") else "containerPort"
    new = {"name": name, where: number} | ({} if protocol == "tcp" else {"protocol": protocol})
    entry: dict[str, Any] = next((one for one in draft.spec.get("ports", ()) if one["name"] == name), new)
    draft.add("ports", entry, *lines)
    return entry


def _convert_port(draft: Draft, port: Line, facts: Facts) -> None:
    entry = declare_port(draft, port.value["target"], port.value.get("protocol", "tcp"))
    field = draft.add("ports", entry)
    written = str(port.value.get("published") or "0").partition("-")[0]  # of a range the first will do
    if not is_number(written):
        return port.refuse(f"must publish a number, not {written}")
    number, address = facts.moved_ports.get(int(written), int(written)), port.value.get("host_ip")
    if not number:
        return port.differ("is reached only within the cluster: to publish it, give it a number, as in 8000:80", field)
    if (first := entry.get("publish") or entry.get("hostPort")) and first != number:
        return port.refuse(f"publishes a port once more, which has {first} already")
    if address not in _EVERYWHERE and ":" in address:
        return port.differ("is not published: published ports are IPv4", field)
    if not facts.publishes or (port.value.get("mode") == "host" and address in _EVERYWHERE):
        entry["hostPort"] = number
        if address not in _EVERYWHERE:
            port.differ("is open at all addresses of its node, which has no rules in the kernel", field)
    else:
        entry |= {"publish": number} | ({} if address in _EVERYWHERE else {"publishAddress": address})
    port.honour(f"becomes spec.{field}", field)


def _convert_names(draft: Draft) -> None:
    _add_alias(draft, draft.service.key)
    if name := draft["container_name"]:
        _add_alias(draft, name.value, name)
    if "." not in (draft["hostname"].value or "."):
        _add_alias(draft, draft["hostname"].value)
    for network in draft["networks"]:
        draft.add("networks", name_network(network.key))
        for alias in network["aliases"]:
            _add_alias(draft, alias.value, alias)
        for key in ("ipv4_address", "ipv6_address"):
            network[key].refuse(_NO_ADDRESSES)
        if not network.value:
            draft.add("networks", name_network(network.key), network)


def name_network(name: str) -> str:
    """Return a network's name in manifests, where `cluster` is that of all namespaces."""
    plain = name_object(name)
    return "cluster-of-project" if plain == "cluster" else plain


def _add_alias(draft: Draft, alias: str, *lines: Line) -> None:
    if alias.lower() != draft.name:
        draft.add("aliases", alias.lower(), *lines)
    for line in lines:
        line.honour("is its name anyway")
