"""Classify the responses that a coordinator receives from its seed addresses.

An address does not identify its responder. A name may resolve to this process, a load balancer may route back to it,
and a list may contain coordinators of two clusters. Every response therefore includes an instance ID, which is
generated at each process start, and a cluster ID.

::

    responder                                         result
    ────────────────────────────────────────────────  ───────────────────────────────────────────────────────────
    this process                                      the address is ignored and reported
    members of one cluster                            that cluster is used
    members of two clusters, this node in neither     refused, because the intended cluster is ambiguous
    members of a cluster other than this node's       never sent a join request; refused if no other member responds
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Responder:
    """The identity that a coordinator reports in a discovery response.

    `cluster_id` is "" if the coordinator does not belong to a cluster.
    `supersedes` lists the clusters from which this cluster was rebuilt; their members now belong to this cluster.
    """

    node_id: str
    instance_id: str = ""
    cluster_id: str = ""
    supersedes: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class ClassifiedAddresses:
    """The addresses that responded, grouped by the type of responder."""

    own: tuple[str, ...] = ()
    usable: tuple[str, ...] = ()
    foreign: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    refusal: str = ""


def classify_responses(
    own_instance_id: str, own_cluster_id: str, responders: Mapping[str, Responder]
) -> ClassifiedAddresses:
    """Group the seed addresses by whether the response came from this process, a usable coordinator, or a member of
    another cluster.

    `own_cluster_id` is "" for a node that has never belonged to a cluster. In the result, `usable` contains the
    addresses that are neither this process nor part of another cluster. `refusal` explains why none of the responses
    may be used, and is "" otherwise.
    """
    own = tuple(
        sorted(
            a
            for a, responder in responders.items()
            if responder.instance_id and responder.instance_id == own_instance_id
        )
    )
    others = {address: responders[address] for address in sorted(responders) if address not in own}
    clusters: dict[str, list[str]] = {}
    for address, responder in others.items():
        if responder.cluster_id:
            clusters.setdefault(responder.cluster_id, []).append(address)
    if not own_cluster_id and len(clusters) > 1:
        return ClassifiedAddresses(
            own=own, refusal=f"the configured addresses belong to different clusters: {_format_clusters(clusters)}"
        )
    successors = [responder.cluster_id for responder in others.values() if own_cluster_id in responder.supersedes]
    ours = (own_cluster_id, *successors)
    foreign = {id: tuple(addresses) for id, addresses in sorted(clusters.items()) if own_cluster_id and id not in ours}
    foreign_addresses = {address for addresses in foreign.values() for address in addresses}
    usable = tuple(address for address in others if address not in foreign_addresses)
    refusal = ""
    if foreign_addresses and not any(others[address].cluster_id for address in usable):
        refusal = (
            f"this node belongs to cluster {own_cluster_id}, but the configured addresses belong to another cluster: "
            f"{_format_clusters(foreign)}"
        )
    return ClassifiedAddresses(own, usable, foreign, refusal)


def _format_clusters(clusters: Mapping[str, Sequence[str]]) -> str:
    return "; ".join(f"{id} at {', '.join(addresses)}" for id, addresses in sorted(clusters.items()))
