"""Convert the static addresses of a service.

An address is forwarded to the service if something may use it. If the Compose file certainly refers to an address that
cannot be forwarded, the address is rejected.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts
from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.compose.convert.network_features.facts import describe_restriction, to_network_name
from cloudless.core.compose.project import KeyPath, format_path

_BY_NAME = "other services reach this service by name"


def convert_static_addresses(
    draft: ManifestDraft, attachment: ComposeSetting, shared_entry: str, facts: DeploymentFacts
) -> None:
    """Convert the addresses in one entry of a service's `networks`. `shared_entry` is "" for a private network."""
    document = draft.service.report.project.document
    if ipv6 := attachment["ipv6_address"]:
        if reference := _find_reference(document, rf"(?i)(?<![\w:]){re.escape(ipv6.value)}(?![\w:])"):
            ipv6.reject(
                f"{reference} refers to this address, but services have no IPv6 addresses; use the service name"
            )
        ipv6.mark_different("the address is omitted, because services have no IPv6 addresses")
    if not (ipv4 := attachment["ipv4_address"]):
        return
    network = shared_entry or to_network_name(attachment.key)
    # Some projects pass only the first three numbers to their containers, which append the last number.
    prefix, _, last = map(re.escape, ipv4.value.rpartition("."))
    reference = _find_reference(document, rf"(?<![\d.]){prefix}(\.{last}(?!\d)|(?!\.?\d))")
    obstacle = _find_obstacle(network, ipv4.value, facts)
    if not (reference or shared_entry or _mounts_files(document, attachment.key)):
        ipv4.mark_different(f"the address is omitted, because no other setting refers to it; {_BY_NAME}")
    elif reference and obstacle:
        ipv4.reject(f"{reference} refers to this address, which cannot be forwarded to the service: {obstacle}")
    elif obstacle:
        ipv4.mark_different(f"the address is omitted, so check that no mounted file refers to it: {obstacle}")
    else:
        ipv4.mark_different(
            "the network's members reach the service at this address over TCP and UDP, but the container has a "
            "different address: it cannot listen on this address, and its connections come from it only if "
            "they go to another static address on the same node",
            f"staticAddresses.{network}",
        )
        draft.put_entry("staticAddresses", network, ipv4.value, ipv4)


def _find_obstacle(network: str, address: str, facts: DeploymentFacts) -> str:
    if not facts.can_publish_ports:
        return "no node manages firewall rules (as in a dev cluster)"
    if facts.networks.is_restricted and (network, address) not in facts.networks.addresses:
        return describe_restriction(facts.namespace)
    return ""


def _find_reference(document: Mapping[str, Any], pattern: str) -> str:
    """Return the path of the first service setting or inline config that matches `pattern`, or ""."""
    search = re.compile(pattern).search
    texts = (text for section in ("services", "configs") for text in _list_texts((section,), document.get(section)))
    return next((format_path(path) for path, text in texts if search(text)), "")


def _list_texts(path: KeyPath, value: object) -> Iterator[tuple[KeyPath, str]]:
    if isinstance(value, str):
        yield path, value
    elif isinstance(value, Mapping | list) and path[2:] != ("networks",):
        for key, child in value.items() if isinstance(value, Mapping) else enumerate(value):
            yield from _list_texts((*path, key), child)


def _mounts_files(document: Mapping[str, Any], network: str) -> bool:
    """Return whether a member of a network gets files from the user, whose contents the conversion cannot read."""
    members = (service for service in document["services"].values() if network in (service.get("networks") or ()))
    return any(
        service.keys() & {"build", "configs", "secrets"}
        or any(mount.get("type") == "bind" for mount in service.get("volumes") or ())
        for service in members
    )
