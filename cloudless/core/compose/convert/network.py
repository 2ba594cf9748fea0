"""Convert the network settings of each service and the project's top-level `networks` section."""

from __future__ import annotations

from collections.abc import Mapping

from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts
from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.compose.convert.network_features.facts import to_network_name
from cloudless.core.compose.convert.network_features.sharing import plan_sharing, report_sharing
from cloudless.core.compose.convert.network_features.static_addresses import AddressUses, convert_static_addresses
from cloudless.core.compose.convert.ports import convert_ports

_DEFAULT_BRIDGE = "docker-default-bridge"
NO_NETWORK = "docker-no-network"
"""Hides the name of a service without a network of its own, which the whole cluster could otherwise resolve."""
_DEFAULT_OPTIONS = {
    "com.docker.network.enable_ipv4": "true",
    "com.docker.network.enable_ipv6": "false",
    "com.docker.network.bridge.enable_icc": "true",
    "com.docker.network.bridge.enable_ip_masquerade": "true",
    "com.docker.network.bridge.host_binding_ipv4": "0.0.0.0",
    "com.docker.network.bridge.default_bridge": "false",
}
_NO_IPV6 = "IPv6 is not enabled: services only have IPv4 addresses"


def convert_network(draft: ManifestDraft, address_uses: AddressUses, facts: DeploymentFacts) -> None:
    mode = draft["network_mode"]
    if mode.value == "host":
        draft.put("hostNetwork", True, mode)
        for key in ("ports", "expose", "container_name"):
            draft[key].mark_no_effect("this setting has no effect with host networking")
        return
    if mode.value == "none":
        _remove_network(draft, mode)
        return
    if mode.value in ("bridge", "default"):
        _join_default_bridge(draft, mode)
    else:
        mode.reject("this network mode is not supported; use `host`, `bridge`, `none` or `service:NAME`")
    draft.put("discoverPorts", True)
    if _is_isolated(draft):
        _isolate_service(draft)
    else:
        convert_ports(draft, facts)
    for network in draft["networks"]:
        _join_network(draft, network, address_uses, facts)
    _convert_external_links(draft)
    endpoints = draft["deploy"]["endpoint_mode"]
    if endpoints.value == "dnsrr":
        endpoints.mark_different(
            "the endpoint mode `dnsrr` is replaced with `vip`: the service name resolves to one virtual IP address, "
            "not to the addresses of the individual containers"
        )
    else:
        endpoints.allow("vip", otherwise="must be vip or dnsrr")


def convert_networks(
    networks: ComposeSetting, drafts: Mapping[str, ManifestDraft], facts: DeploymentFacts, *, has_routes: bool
) -> None:
    """Validate the project's top-level `networks` section."""
    isolated: dict[str, list[str]] = {}
    for draft in filter(_is_isolated, drafts.values()):
        for key in draft["networks"].value:
            isolated.setdefault(key, []).append(draft.service.key)
    for network in networks:
        report_sharing(network, facts, has_routes=has_routes)
        network["driver"].allow("bridge", "overlay", "default", otherwise="must be bridge or overlay")
        _report_internal(network, isolated.get(network.key, []), facts)
        _convert_addresses(network)
        for key in ("labels", "attachable"):
            network[key].mark_no_effect("this setting only applies to Docker networks")


def _remove_network(draft: ManifestDraft, mode: ComposeSetting) -> None:
    draft.put("noNetwork", True, mode)
    draft.add("networks", NO_NETWORK)
    for key in ("ports", "expose", "container_name", "external_links"):
        draft[key].mark_no_effect("this setting has no effect without a network")


def _join_default_bridge(draft: ManifestDraft, mode: ComposeSetting) -> None:
    field = draft.add("networks", _DEFAULT_BRIDGE)
    mode.mark_different(
        "the service joins a private network with this project's other services that use `network_mode: bridge`; "
        "unlike in Docker, they can resolve each other's names, and other projects cannot connect to them",
        field,
    )


def _join_network(
    draft: ManifestDraft, network: ComposeSetting, address_uses: AddressUses, facts: DeploymentFacts
) -> None:
    draft.add("networks", to_network_name(network.key), *(() if network.value else (network,)))
    declaration = network.report.root["networks"][network.key]
    if shared_entry := plan_sharing(declaration, facts).entry:
        draft.add("sharedNetworks", shared_entry)
    convert_static_addresses(draft, network, shared_entry, address_uses, facts)
    for key in ("priority", "gw_priority"):
        network[key].mark_no_effect(
            "this setting has no effect because a container uses one interface for all of its networks"
        )


def _convert_external_links(draft: ManifestDraft) -> None:
    for link in draft["external_links"]:
        target, _, alias = link.value.lower().partition(":")
        if not draft.spec.get("sharedNetworks"):
            link.reject(f"the service shares no network with {target}; add an `external` network that {target} is in")
        elif alias and alias != target:
            draft.put_entry("networkNames.links", alias, target, link)
        else:
            link.accept(f"{target} resolves if it is in one of the service's shared networks")


def _convert_addresses(network: ComposeSetting) -> None:
    network["enable_ipv4"].allow(True, otherwise="disabling IPv4 is not supported: services always have IPv4 addresses")
    if network["enable_ipv6"].value:
        network["enable_ipv6"].mark_different(_NO_IPV6)
    network["enable_ipv6"].accept("matches the default behavior")
    if network["ipam"].value not in ({}, {"driver": "default"}):
        network["ipam"].mark_different(
            "custom IPAM settings are ignored: containers get their addresses from a different range, so check any "
            "settings that refer to the custom range"
        )
    network["ipam"].accept("matches the default behavior")
    for option in network["driver_opts"]:
        if _DEFAULT_OPTIONS.get(option.key) == str(option.value).lower():
            option.mark_no_effect("this value is Docker's default")
        elif option.key == "com.docker.network.enable_ipv6":
            option.mark_different(_NO_IPV6)
        elif option.key == "com.docker.network.driver.mtu":
            option.mark_different(
                "this option is not used: containers follow the MTU of their host's uplink; if you need a lower MTU, "
                'set "mtu" in /etc/docker/daemon.json on the nodes'
            )
        elif option.key == "com.docker.network.bridge.name":
            option.mark_different("this option is not used: the agent creates and configures the network bridges")


def _is_isolated(draft: ManifestDraft) -> bool:
    """As in Docker, `internal` networks isolate only a service that has no other network."""
    declared = draft.service.report.root["networks"]
    keys = [network.key for network in draft["networks"]]
    return bool(keys) and all(declared[key]["internal"].value for key in keys)


def _isolate_service(draft: ManifestDraft) -> None:
    draft.put("internalOnly", True)
    draft["ports"].mark_no_effect("as in Docker, no port is published because all networks of the service are internal")
    draft["expose"].accept("other services can reach every port that the container listens on")


def _report_internal(network: ComposeSetting, isolated_members: list[str], facts: DeploymentFacts) -> None:
    isolated = ", ".join(isolated_members)
    setting = network["internal"]
    if not isolated:
        setting.accept("no service loses internet access, because every member also has a network that is not internal")
    elif facts.can_publish_ports:
        setting.accept(f"these services have no internet access: {isolated}")
    else:
        setting.reject(
            f"cannot block the internet access of the services {isolated}: no node manages firewall rules (as in a dev "
            "cluster). To deploy them without isolation and with their `ports` published, pass `--ignore internal`"
        )
