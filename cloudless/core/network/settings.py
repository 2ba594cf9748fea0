"""The cluster's network settings, and which nodes run a proxy by them."""

from __future__ import annotations

from cloudless.core.keys import Kind
from cloudless.core.model import NetworkRecord
from cloudless.core.state.view import Node, View

LEVEL = "0.3"
"""Before this feature level there is no service network."""


def network_of(view: View) -> NetworkRecord:
    """Return the stored settings, or the defaults."""
    record = next((entry.record for entry in view.held(Kind.NETWORK).values()), None)
    return record if isinstance(record, NetworkRecord) else NetworkRecord()


def is_proxy_node(node: Node, settings: NetworkRecord) -> bool:
    """Return whether the node is chosen for a proxy. Not by its agent's own labels: a proxy is handed private keys."""
    return settings.proxy_labels.items() <= node.spec.labels.items()
