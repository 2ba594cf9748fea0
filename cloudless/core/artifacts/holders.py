"""Which nodes hold a version, and which should.

The versions of a namespace go to the same nodes where they can: these have most of the blobs already, and a push that
broke off finds what it has sent.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterator
from dataclasses import replace

from cloudless.core.artifacts.names import shorten
from cloudless.core.artifacts.pins import list_pins
from cloudless.core.artifacts.records import Stored, find_artifact, list_artifacts, with_versions
from cloudless.core.model import ArtifactHolder, ArtifactKind, ArtifactVersion, ExecutorKind, WorkloadRecord
from cloudless.core.plan import Change
from cloudless.core.state.view import Node, View
from cloudless.core.tasks.node_features import BE_REACHED, FIELDS_OF_0_3, START

COPIES = 2
HOLDERS_MAX = 8
"""On record for a version. Any number of nodes may have it for their tasks."""


def find_node(view: View, holder: ArtifactHolder) -> Node | None:
    """Return the holder's node, None if that was removed or has another disk."""
    node = view.nodes.get(holder.node_id)
    return node if node is not None and node.info is not None and node.info.agent_id == holder.agent_id else None


def list_reachable(view: View, version: ArtifactVersion) -> list[str]:
    """Return the nodes that it can be read from now."""
    nodes = (find_node(view, holder) for holder in version.holders)
    return [node.id for node in nodes if node is not None and node.reachable]


def list_lasting(view: View, version: ArtifactVersion) -> list[str]:
    """Return those of them that are not about to leave."""
    return [node_id for node_id in list_reachable(view, version) if not view.nodes[node_id].spec.draining]


def is_replicated(view: View, version: ArtifactVersion) -> bool:
    """Return whether as many hold it as should."""
    staying = sum(not node.spec.draining for node in view.nodes.values())
    return len(list_lasting(view, version)) >= max(1, min(COPIES, staying))


def list_sources(view: View, namespace: str, digest: str, asker: str) -> list[str]:
    """Return the nodes that `asker` may read a version from, in an order of its own."""
    versions = (stored.find(digest) for stored in list_artifacts(view, namespace))
    found = {node_id for one in versions if one is not None for node_id in list_reachable(view, one)}
    return sorted(found - {asker}, key=lambda node_id: _draw(asker, node_id))


def rank_targets(view: View, stored: Stored, digest: str) -> list[str]:
    """Return the nodes that could take a version, the best first. `stored` may have no versions yet."""
    record = stored.record
    had = {node_id for one in record.versions for node_id in list_reachable(view, one)}
    have = list_reachable(view, version) if (version := stored.find(digest)) is not None else []

    def rank(node: Node) -> tuple[bool | bytes, ...]:
        assert node.info is not None
        cannot_run = record.kind is ArtifactKind.IMAGE and ExecutorKind.DOCKER.value not in node.info.executors
        troubled = BE_REACHED in node.info.unable or START in node.info.unable
        drawn = _draw(record.namespace, node.id)
        return node.id not in have, troubled, node.id not in had, node.spec.cordoned, cannot_run, drawn

    return [node.id for node in sorted(filter(_can_take, view.nodes.values()), key=rank)]


def with_holder(view: View, version: ArtifactVersion, holder: ArtifactHolder) -> ArtifactVersion:
    """Return the version with one more holder. Where there are enough, it takes the place of one that is of no use."""
    if holder in version.holders:
        return version
    others = [one for one in version.holders if one.node_id != holder.node_id]
    if len(others) >= HOLDERS_MAX:
        lasting = list_lasting(view, version)
        spare = next((one for one in others if one.node_id not in lasting), None)
        if spare is None or len(lasting) > COPIES:
            return version
        others.remove(spare)
    return replace(version, holders=(*others, holder))


def note_holder(view: View, stored: Stored, digest: str, holder: ArtifactHolder) -> Change | None:
    """Return what records a new copy, None if there is nothing to record."""
    versions = tuple(with_holder(view, one, holder) if one.digest == digest else one for one in stored.record.versions)
    reason = f"node {holder.node_id} holds {stored.title} ({shorten(digest)})"
    return with_versions(stored, versions, reason) if versions != stored.record.versions else None


def note_report(view: View, holder: ArtifactHolder, held: Collection[tuple[str, str]]) -> Iterator[Change]:
    """Yield what makes the records say of a node what its agent does; `held` are namespaces and digests."""
    for stored in list_artifacts(view) if find_node(view, holder) is not None else ():
        versions = tuple(
            with_holder(view, one, holder) if (stored.record.namespace, one.digest) in held else _without(one, holder)
            for one in stored.record.versions
        )
        if versions != stored.record.versions:
            yield with_versions(stored, versions, f"what node {holder.node_id} holds of {stored.title}", routine=True)


def tell_unheld(view: View, record: WorkloadRecord) -> Iterator[str]:
    """Yield a line for each image or folder of a workload that no reachable node has."""
    for pin in dict.fromkeys(list_pins(record.spec)):
        stored = find_artifact(view, record.namespace, pin.kind, pin.name)
        version = stored.find(pin.digest) if stored is not None else None
        if version is None or not list_reachable(view, version):
            away = [one.node_id for one in version.holders if find_node(view, one)] if version is not None else []
            wait = f"bring back {' or '.join(away)}, or " if away else ""
            directory = " DIRECTORY" if pin.kind is ArtifactKind.FOLDER else ""
            yield (
                f"no reachable node has {pin.kind.value} {pin.name} ({shorten(pin.digest)}): {wait}push it again "
                f"(`cloudless {pin.kind.value} push {pin.name}{directory} -n {record.namespace}`) and apply"
            )


def _without(version: ArtifactVersion, holder: ArtifactHolder) -> ArtifactVersion:
    return replace(version, holders=tuple(one for one in version.holders if one.node_id != holder.node_id))


def _can_take(node: Node) -> bool:
    able = node.info is not None and FIELDS_OF_0_3 in node.info.capabilities
    return able and node.reachable and not node.spec.draining


def _draw(seed: str, node_id: str) -> bytes:
    return hashlib.sha256(f"{seed}/{node_id}".encode()).digest()
