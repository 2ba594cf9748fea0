"""What many nodes have in common, so that it is looked at once for all of them.

A cluster has thousands of nodes and few kinds of them. Nodes of one class agree in everything that no
placement changes and that filters and scorers ask for; those look at a class, not at its nodes. Of a node's labels
only those count that some request names (see `FreeCapacity.distinguish`). Of the two that differ on every node, only
the values that are named count: a workload that is kept on one node makes one more class, not one for each node.
"""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import NamedTuple

from cloudless.core.model import COST_LABEL, HOSTNAME_LABEL, NETWORK_PENALTY_LABEL, NODE_LABEL, NodeInfo, Taint
from cloudless.core.scheduling.placement_request import PlacementRequest
from cloudless.core.state.view import Node
from cloudless.core.tasks.node_features import START

MILLION = 1_000_000
MEASURES: Mapping[str, float] = {COST_LABEL: 1e9, NETWORK_PENALTY_LABEL: 1.0}
"""Labels that are numbers, with the highest of each."""
_UNIQUE = (NODE_LABEL, HOSTNAME_LABEL)
_UNNAMED = "\0"
"""Stands for every value of those that no request names; no manifest can have it."""
_RELIABILITY_STEPS = 20
"""Reliability counts in twentieths: it differs a little from node to node, and each difference makes a class."""

Places = tuple[str, str, str]
"""A node's id, its zone within its region, and its region: indexed by `TOPOLOGY_INDEX`."""


class NodeClass(NamedTuple):
    """The facts that nodes of one class share. `enrolled` is whether the node was ever reached.

    `labels` has the values of the labels that requests name, None for one that is absent; devices are there by path.
    `cost` and `penalty` are in millionths, `unreliability` is from 0 to a million.
    """

    enrolled: bool
    reachable: bool
    draining: bool
    cordoned: bool
    executors: tuple[str, ...]
    capabilities: tuple[str, ...]
    starts_tasks: bool
    region: str
    zone: str
    taints: tuple[Taint, ...] = ()
    labels: tuple[tuple[str, str | None], ...] = ()
    cost: int = 0
    penalty: int = 0
    unreliability: int = 0

    def label(self, key: str) -> str | None:
        """Return a label's value. Raises KeyError for one that nobody distinguished nodes by."""
        return dict(self.labels)[key]


def node_class_of(node: Node, info: NodeInfo, labels: Mapping[str, str], label_keys: tuple[str, ...]) -> NodeClass:
    """Return a node's class; `labels` are its stored labels, `label_keys` what counts, as `keys_of` has it."""
    spec = node.spec
    return NodeClass(
        node.status is not None,
        node.reachable,
        spec.draining,
        spec.cordoned,
        info.executors,
        info.capabilities,
        START not in info.unable,
        info.region,
        info.zone,
        spec.taints,
        _tell_apart(node, info, labels, label_keys) if label_keys else (),
        _measure(labels, COST_LABEL),
        _measure(labels, NETWORK_PENALTY_LABEL),
        _unreliability(node),
    )


def places_of(node_id: str, node_class: NodeClass) -> Places:
    """Return within what a node is, from near to far. Zones of one name in two regions are two zones."""
    return node_id, f"{node_class.region}/{node_class.zone}", node_class.region


def keys_of(request: PlacementRequest) -> frozenset[str]:
    """Return the labels of nodes that a request names, and the paths of devices, which no label can be called.

    Of a label that differs on every node, it also has KEY=VALUE for each value that is named.
    """
    placement = request.placement
    if not placement.node_selector and not placement.node_affinity:
        return frozenset(request.devices)
    named = (*placement.node_selector.items(), *((t.key, one) for t in placement.node_affinity for one in t.values))
    values = (f"{key}={value}" for key, value in named if key in _UNIQUE)
    return frozenset((*placement.node_selector, *(t.key for t in placement.node_affinity), *values, *request.devices))


def _tell_apart(
    node: Node, info: NodeInfo, labels: Mapping[str, str], label_keys: tuple[str, ...]
) -> tuple[tuple[str, str | None], ...]:
    keys, values = _split(label_keys)
    return tuple(
        (key, _find_unique(key, node, values) if key in _UNIQUE else _find(key, labels, info.devices)) for key in keys
    )


@lru_cache(maxsize=256)
def _split(label_keys: tuple[str, ...]) -> tuple[tuple[str, ...], frozenset[str]]:
    """Return the keys, and the KEY=VALUE among them."""
    values = frozenset(one for one in label_keys if one not in _UNIQUE and one.partition("=")[0] in _UNIQUE)
    return tuple(one for one in label_keys if one not in values), values


def _find_unique(key: str, node: Node, named: frozenset[str]) -> str:
    value = node.labels[key]
    return value if f"{key}={value}" in named else _UNNAMED


def _find(key: str, labels: Mapping[str, str], devices: tuple[str, ...]) -> str | None:
    if key.startswith("/"):
        return "" if key in devices else None
    return labels.get(key)


@lru_cache(maxsize=4_096)
def millionths(text: str, most: float) -> int | None:
    """Return a number from 0 to `most` in millionths, None if the text is no such number."""
    try:
        number = float(text)
    except ValueError:
        return None
    return round(number * MILLION) if 0.0 <= number <= most else None


def reliability_of(node: Node) -> float:
    """Return how reliable the node was, from 0 to 1; one that nothing is known of counts as reliable."""
    return float(getattr(node.status, "reliability", 1.0))


def _measure(labels: Mapping[str, str], key: str) -> int:
    """Return a label's number in millionths; one that cannot be read counts as 0: an agent may have said it."""
    return (millionths(labels[key], MEASURES[key]) or 0) if key in labels else 0


def _unreliability(node: Node) -> int:
    steps = round((1.0 - min(1.0, max(0.0, reliability_of(node)))) * _RELIABILITY_STEPS)
    return steps * MILLION // _RELIABILITY_STEPS
