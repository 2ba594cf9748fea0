"""Convert the networks that have a `name` or are `external`, which connect Compose projects."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts
from cloudless.core.compose.convert.network_features.facts import NetworkFacts, describe_restriction, to_network_name
from cloudless.core.compose.names import to_object_name

_BUILT_IN = ("host", "none", "bridge")
_TRAEFIK_NETWORK_LABELS = ("traefik.docker.network", "traefik.swarm.network")


class Sharing(NamedTuple):
    """`entry` is the network's entry in `sharedNetworks`, or "" if the network stays private to the project. In that
    case, `obstacle` is the reason why it cannot be shared, or "" if the Compose file does not share it.
    """

    entry: str = ""
    obstacle: str = ""


def plan_sharing(network: ComposeSetting, facts: DeploymentFacts) -> Sharing:
    """Decide whether an entry of the top-level `networks` section becomes a shared network."""
    name, project = network["name"].value, network.report.project.name
    is_external = bool(network["external"].value)
    if not name or (not is_external and (network.value.get("external") or name == f"{project}_{network.key}")):
        return Sharing()  # `--ignore` hides `name` or `external`, or the name is the default
    if name in _BUILT_IN:
        return Sharing(obstacle=f"`{name}` is a built-in Docker network; use `network_mode: {name}` instead")
    if facts.preview is not None:
        return Sharing(obstacle="a preview cannot use shared networks")
    entry = _find_external_network(name, facts.networks) if is_external else name
    if facts.networks.is_restricted and entry not in facts.networks.shared:
        return Sharing(obstacle=describe_restriction(facts.namespace))
    return Sharing(entry)


def report_sharing(network: ComposeSetting, facts: DeploymentFacts, *, has_routes: bool) -> None:
    """Record the outcome of a network's `name` and `external` settings."""
    (entry, obstacle), name, external = plan_sharing(network, facts), network["name"], network["external"]
    leads_to_traefik = has_routes and _may_lead_to_traefik(network)
    if entry:
        _report_shared(network, entry, facts, leads_to_traefik=leads_to_traefik)
    elif obstacle and external.value and leads_to_traefik:
        network.mark_different(
            "the external network becomes private to this project; the built-in proxy does not need it to reach "
            "your services"
        )
    elif obstacle and external.value:
        external.reject(f"cannot join the external network {name.value}: {obstacle}")
    elif obstacle:
        name.mark_different(f"the network {name.value} is not shared with other projects: {obstacle}")
    if not obstacle:
        name.accept("other projects can join the network by declaring it as `external` with this name")
    elif external.value:
        name.accept("the name identifies the external network")
    external.accept("the project declares the network itself" if not external.value else "see the network's name")


def _report_shared(network: ComposeSetting, entry: str, facts: DeploymentFacts, *, leads_to_traefik: bool) -> None:
    name, external, foreign = network["name"], network["external"], facts.networks.foreign
    if "/" in entry:
        message = "the services join the network {1} of the project {0}".format(*entry.split("/"))
    else:
        message = f"the network is shared with all projects that name the network {entry}"
    name.accept(message)
    if not external.value:
        return
    if foreign is not None and entry not in foreign and not leads_to_traefik:
        external.mark_different(
            f"no other project has joined the network {name.value} yet; deploy the project that provides it, and then "
            "this project again. Containers that run outside the cluster are not reachable through this network"
        )
    elif foreign is None and facts.nodes is None and not leads_to_traefik:  # converting without a cluster
        external.mark_different(
            f"the network {name.value} connects only projects in the cluster, so deploy the project that provides it "
            "first. Containers that run outside the cluster are not reachable through this network"
        )
    unreached = next((other for other in _list_project_networks(entry) if other in (foreign or ())), "")
    if unreached and "/" not in entry:
        external.mark_different(
            f"{message}, which does not include the project {unreached.partition('/')[0]}; to reach that project, add "
            f"`x-cloudless: {{sharedNetworks: [{unreached}]}}` to the services in this network"
        )
    external.accept(message)


def _find_external_network(name: str, networks: NetworkFacts) -> str:
    """Return the entry of `sharedNetworks` for an external network.

    Another namespace must not be able to redirect a project by choosing a matching name. A project therefore stays in
    the project network that it has joined, and an existing shared network takes precedence over other project networks.
    """
    candidates = list(_list_project_networks(name))
    joined = (entry for entry in candidates if entry in networks.shared)
    existing = (entry for entry in (name, *candidates) if entry in (networks.foreign or ()))
    return next(joined, "") or next(existing, name)


def _list_project_networks(name: str) -> Iterator[str]:
    """Yield each NAMESPACE/NETWORK for which `name` could be the default name, PROJECT_NETWORK, in Docker Compose."""
    for index, character in enumerate(name):
        if character == "_":
            yield f"{to_object_name(name[:index])}/{to_network_name(name[index + 1 :])}"


def _may_lead_to_traefik(network: ComposeSetting) -> bool:
    """Return whether Traefik's labels name this network, or name no network at all."""
    services = network.report.project.document.get("services", {}).values()
    named = {
        value
        for service in services
        for labels in (service.get("labels"), (service.get("deploy") or {}).get("labels"))
        for key, value in (labels or {}).items()
        if key.lower() in _TRAEFIK_NETWORK_LABELS
    }
    return not named or not named.isdisjoint((network.key, network["name"].value))
