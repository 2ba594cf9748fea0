"""Select the nodes and addresses that DNS records should point to."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from ipaddress import ip_address

from cloudless.core.backoff import compute_backoff
from cloudless.core.model import DnsZone
from cloudless.core.model.node import PUBLIC_ADDRESS_LABEL
from cloudless.core.model.node_condition import DISK_FAILED, NAME_SERVER_DOWN, PROXY_DOWN, SHUTTING_DOWN
from cloudless.core.network.settings import is_proxy_node, network_of
from cloudless.core.state.cluster_view import Node, View

DETECTED_ADDRESS_LABEL = "cloudless.io/detected-address"
"""The value that the installer gave `PUBLIC_ADDRESS_LABEL`. If the two labels differ, a user has set the address."""
ADDRESS_LABELS = (PUBLIC_ADDRESS_LABEL, DETECTED_ADDRESS_LABEL)
RETURN_DELAY_S, RETURN_DELAY_MAX_S = 30.0, 480.0
STABLE_AFTER_S = 1800.0
"""The return delay doubles with each failure, until a node has had none for this long."""


def parse_addresses(text: str) -> list[str]:
    """Parse the value of `PUBLIC_ADDRESS_LABEL`. Raises ValueError."""
    addresses = [ip_address(part.strip()) for part in text.split(",")]
    if "%" in text or any(address.is_unspecified or address.is_multicast for address in addresses):
        raise ValueError(text)
    return list(map(str, addresses))


def list_public_addresses(node: Node, *, allows_private: bool = True) -> list[str]:
    """Return the addresses in the node's label, or else its advertised address."""
    with suppress(ValueError):
        if PUBLIC_ADDRESS_LABEL in node.spec.labels:
            return parse_addresses(node.spec.labels[PUBLIC_ADDRESS_LABEL])
        return [address for address in _list_advertised(node) if allows_private or ip_address(address).is_global]
    return []


def has_detected_address(labels: Mapping[str, str]) -> bool:
    return PUBLIC_ADDRESS_LABEL in labels and labels[PUBLIC_ADDRESS_LABEL] == labels.get(DETECTED_ADDRESS_LABEL)


def collect_addresses(nodes: Iterable[Node], zone: DnsZone) -> frozenset[str]:
    return frozenset(address for node in nodes for address in _list_zone_addresses(node, zone))


def _list_zone_addresses(node: Node, zone: DnsZone) -> list[str]:
    """An internal site stays in the private network, unless a user has set another address."""
    if zone.settings.private and has_detected_address(node.spec.labels):
        return _list_advertised(node)
    return list_public_addresses(node, allows_private=zone.settings.private)


def _list_advertised(node: Node) -> list[str]:
    with suppress(ValueError):
        return parse_addresses(node.info.address.rpartition(":")[0].strip("[]") if node.info else "")
    return []


def is_serving(view: View, node: Node) -> bool:
    info = node.info
    if not (info and info.network and node.reachable) or info.stale or not is_proxy_node(node, network_of(view)):
        return False
    has_failed = any(condition.kind in (NAME_SERVER_DOWN, PROXY_DOWN, SHUTTING_DOWN) for condition in info.conditions)
    return bool(info.network.http_port or info.network.https_port) and not has_failed


def list_healthy(view: View) -> list[Node]:
    staying = (node for node in view.nodes.values() if not node.spec.draining and not node.in_planned_reboot)
    serving = [node for node in staying if is_serving(view, node)]
    serving = [node for node in serving if not node.is_isolated] or serving
    serving = [node for node in serving if not any(c.kind == DISK_FAILED for c in node.conditions)] or serving
    serving = [node for node in serving if not node.has_old_agent] or serving
    return list(filter(_uses_standard_ports, serving)) or serving


def _uses_standard_ports(node: Node) -> bool:
    """Visitors do not use other ports."""
    if node.info is None or (network := node.info.network) is None:
        return False
    return (network.http_port, network.https_port) == (80, 443)


@dataclass(slots=True)
class _History:
    is_healthy: bool = True
    failures: int = 0
    failed_at_s: float = -math.inf


class FlapDamper:
    """Withdraws a node immediately, and adds it again only after it has been healthy for some time."""

    def __init__(self) -> None:
        self._histories: dict[str, _History] = {}

    def select_addresses(self, view: View, zone: DnsZone, now_s: float) -> frozenset[str]:
        """Call this periodically. Without a stable node, any node that serves requests is better than a dead one."""
        healthy = {node.id: node for node in list_healthy(view)}
        down = {node.id for node in view.nodes.values() if node.info and (node.in_planned_reboot or not node.reachable)}
        known = healthy.keys() | down | (self._histories.keys() & view.nodes.keys())
        self._histories = {node_id: self._histories.get(node_id) or _History() for node_id in sorted(known)}
        for node_id, history in self._histories.items():
            if node_id not in healthy:
                earlier = history.failures if now_s - history.failed_at_s < STABLE_AFTER_S else 0
                history.failures, history.failed_at_s = earlier + history.is_healthy, now_s
            history.is_healthy = node_id in healthy
        stable = (node for node in healthy.values() if _is_stable(self._histories[node.id], now_s))
        serving = (node for node in view.nodes.values() if is_serving(view, node))
        return (
            collect_addresses(stable, zone)
            or collect_addresses(healthy.values(), zone)
            or collect_addresses(serving, zone)
        )


def _is_stable(history: _History, now_s: float) -> bool:
    return now_s >= history.failed_at_s + compute_backoff(max(1, history.failures), RETURN_DELAY_S, RETURN_DELAY_MAX_S)
