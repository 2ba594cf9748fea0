"""Which networks a service is in, and what becomes of the project's own list of them."""

from __future__ import annotations

from collections.abc import Mapping

from cloudless.core.compose.convert.draft import Draft
from cloudless.core.compose.convert.ledger import Line
from cloudless.core.compose.convert.ports import convert_ports
from cloudless.core.compose.convert.values import Facts
from cloudless.core.compose.names import name_object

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
    convert_ports(draft, facts)
    for network in draft["networks"]:
        _join(draft, network)
    endpoints = draft["deploy"]["endpoint_mode"]
    if endpoints.value == "dnsrr":
        endpoints.differ("is vip: the name has one address for all tasks, so it does not list them")
    else:
        endpoints.allow("vip", otherwise="must be vip or dnsrr")


def convert_networks(networks: Line, drafts: Mapping[str, Draft], *, has_routes: bool) -> None:
    """Judge the project's own list of networks. With `has_routes`, an external one was there for Traefik."""
    for network in networks:
        if network["external"].value and has_routes:
            network.differ("joins only this project's services: routes need no network in common with the proxy")
        elif network["external"].value:
            cure = "give those that others need `x-cloudless: {networks: [cluster, default]}`"
            network["external"].refuse(f"is not supported: a network joins the services of one project; {cure}")
        network["external"].honour("it is the project's own")
        network["driver"].allow("bridge", "overlay", "default", otherwise="must be bridge or overlay")
        _convert_internal(network, networks, drafts)
        _convert_addresses(network)
        network["name"].honour("it is a network of the namespace")
        for key in ("labels", "attachable"):
            network[key].pass_over("concerns only Docker's own list of networks")


def name_network(name: str) -> str:
    """Return a network's name in manifests, where `cluster` is that of all namespaces."""
    plain = name_object(name)
    return "cluster-of-project" if plain == "cluster" else plain


def _join(draft: Draft, network: Line) -> None:
    draft.add("networks", name_network(network.key), *(() if network.value else (network,)))
    for key in ("ipv4_address", "ipv6_address"):
        network[key].refuse(_NO_ADDRESSES)
    for key in ("priority", "gw_priority"):
        network[key].pass_over("a container has one interface for all its networks")


def _convert_internal(network: Line, networks: Line, drafts: Mapping[str, Draft]) -> None:
    """It keeps from the internet only those that are in no other kind of network."""
    inner = {key for key, one in networks.value.items() if (one or {}).get("internal")}
    joined = {service: set(draft["networks"].value or ()) for service, draft in drafts.items()}
    if shut_in := [service for service, its in joined.items() if network.key in its and its <= inner]:
        network["internal"].refuse(
            f"is not supported: {', '.join(shut_in)} could call the internet, and `ports` would be published; "
            "if that will do, `--ignore internal`"
        )
    network["internal"].honour("keeps no service from the internet")


def _convert_addresses(network: Line) -> None:
    network["enable_ipv4"].allow(True, otherwise="is not supported: services have IPv4 addresses")
    if network["enable_ipv6"].value:
        network["enable_ipv6"].differ("is not done: services have only IPv4 addresses")
    network["enable_ipv6"].honour("is always so")
    if network["ipam"].value not in ({}, {"driver": "default"}):
        network["ipam"].differ("is not used: containers get other addresses, so mind settings that name this range")
    network["ipam"].honour("is always so")
    for option in network["driver_opts"]:
        if option.key in ("com.docker.network.driver.mtu", "com.docker.network.bridge.name"):
            option.differ("is not used: the agent makes the bridges")
