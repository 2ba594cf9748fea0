"""Track which nodes store each artifact version, and choose the nodes for new copies.

The versions in one namespace are placed on the same nodes where possible. Those nodes already have most of the blobs,
and an interrupted push can reuse the data that it has already sent.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterator
from dataclasses import replace

from cloudless.core.artifacts.artifact_catalog import StoredArtifact, find_artifact, list_artifacts, with_versions
from cloudless.core.artifacts.names import shorten_digest
from cloudless.core.artifacts.pinned_versions import list_pins
from cloudless.core.model import ArtifactHolder, ArtifactKind, ArtifactVersion, ExecutorKind, WorkloadRecord
from cloudless.core.plan import Change
from cloudless.core.state.cluster_view import Node, View
from cloudless.core.tasks.node_features import BE_REACHED, START

COPIES = 2
HOLDERS_MAX = 8
"""Maximum number of holders that are recorded for a version. More nodes may have a copy for their own tasks."""


def find_node(view: View, holder: ArtifactHolder) -> Node | None:
    """Return the node that stores an artifact copy. Return None if the node was removed or now has a different disk."""
    node = view.nodes.get(holder.node_id)
    return node if node is not None and node.info is not None and node.info.agent_id == holder.agent_id else None


def list_reachable(view: View, version: ArtifactVersion) -> list[str]:
    """Return the reachable nodes that store `version`."""
    nodes = (find_node(view, holder) for holder in version.holders)
    return [node.id for node in nodes if node is not None and node.reachable]


def is_lost(view: View, version: ArtifactVersion) -> bool:
    """Return whether no node stores `version`, not even a node that is currently unreachable."""
    return all(find_node(view, holder) is None for holder in version.holders)


def list_stable_holders(view: View, version: ArtifactVersion) -> list[str]:
    """Return the nodes that have a copy of an artifact version, excluding unreachable and draining nodes."""
    return [node_id for node_id in list_reachable(view, version) if not view.nodes[node_id].spec.draining]


def list_required_holders(view: View, stored: StoredArtifact) -> list[str]:
    """Return the nodes whose removal would leave some version without a stable holder."""
    required = {
        holder.node_id
        for version in stored.record.versions
        for holder in version.holders
        if find_node(view, holder) is not None and set(list_stable_holders(view, version)) <= {holder.node_id}
    }
    return sorted(required)


def is_replicated(view: View, version: ArtifactVersion) -> bool:
    """Return whether `version` has the required number of copies."""
    staying = sum(not node.spec.draining for node in view.nodes.values())
    return len(list_stable_holders(view, version)) >= max(1, min(COPIES, staying))


def list_sources(view: View, namespace: str, digest: str, requester: str) -> list[str]:
    """Return the nodes from which `requester` can download a version.

    Each requester gets a different order, which spreads the load.
    """
    versions = (stored.find(digest) for stored in list_artifacts(view, namespace))
    sources = {node_id for version in versions if version is not None for node_id in list_reachable(view, version)}
    return sorted(sources - {requester}, key=lambda node_id: _rendezvous_hash(requester, node_id))


def rank_targets(
    view: View, stored: StoredArtifact, digest: str, preferred_node_id: str = "", favored: Collection[str] = ()
) -> list[str]:
    """Rank the candidate nodes for a new copy of an artifact version, best first.

    `stored` may have no versions yet. The preferred node has some of the blobs in other artifacts. The `favored`
    nodes come next, because they will run the image or have received its layers.
    """
    record = stored.record
    with_any_version = {node_id for other in record.versions for node_id in list_reachable(view, other)}
    with_this_version = list_reachable(view, version) if (version := stored.find(digest)) is not None else []

    def rank(node: Node) -> tuple[bool | bytes, ...]:
        assert node.info is not None
        cannot_run = record.kind is ArtifactKind.IMAGE and ExecutorKind.DOCKER.value not in node.info.executors
        tiebreaker = _rendezvous_hash(record.namespace, node.id)
        return (
            node.id not in with_this_version,
            is_degraded(node),
            node.id != preferred_node_id,
            node.id not in favored,
            node.id not in with_any_version,
            node.spec.cordoned,
            cannot_run,
            tiebreaker,
        )

    return [node.id for node in sorted(filter(_can_store, view.nodes.values()), key=rank)]


def is_degraded(node: Node) -> bool:
    """Return whether coordinators cannot connect to a node, or the node cannot start tasks."""
    return node.info is not None and (BE_REACHED in node.info.unable or START in node.info.unable)


def with_holder(view: View, version: ArtifactVersion, holder: ArtifactHolder) -> ArtifactVersion:
    """Return a copy of the artifact version that lists `holder` as one of its storage locations.

    If the holder list is full, the new holder can only replace a holder that is unreachable or draining.
    """
    if holder in version.holders:
        return version
    others = [other for other in version.holders if other.node_id != holder.node_id]
    if len(others) >= HOLDERS_MAX:
        stable = list_stable_holders(view, version)
        replaceable = next((other for other in others if other.node_id not in stable), None)
        if replaceable is None or len(stable) > COPIES:
            return version
        others.remove(replaceable)
    return replace(version, holders=(*others, holder))


def plan_new_holder(view: View, stored: StoredArtifact, digest: str, holder: ArtifactHolder) -> Change | None:
    """Plan the store update that records that a node now has a copy of an artifact version. Return None if the record
    is unchanged.
    """
    versions = tuple(
        with_holder(view, version, holder) if version.digest == digest else version
        for version in stored.record.versions
    )
    reason = f"node {holder.node_id} holds {stored.title} ({shorten_digest(digest)})"
    return with_versions(stored, versions, reason) if versions != stored.record.versions else None


def plan_holder_updates(view: View, holder: ArtifactHolder, reported: Collection[tuple[str, str]]) -> Iterator[Change]:
    """Yield the store updates that make the artifact records match the list of versions that an agent has on its node.

    `reported` contains the namespace and digest of each version that the agent has.
    """
    for stored in list_artifacts(view) if find_node(view, holder) is not None else ():
        versions = tuple(
            with_holder(view, version, holder)
            if (stored.record.namespace, version.digest) in reported
            else _without_holder(version, holder)
            for version in stored.record.versions
        )
        if versions != stored.record.versions:
            yield with_versions(
                stored,
                versions,
                f'record which versions of artifact "{stored.title}" are stored on node {holder.node_id}',
                routine=True,
            )


def describe_unavailable_artifacts(view: View, record: WorkloadRecord) -> Iterator[str]:
    """Yield a message for each unavailable image or folder that a workload uses. An artifact is unavailable if no
    reachable node has a copy.
    """
    for pin in dict.fromkeys(list_pins(record.spec)):
        stored = find_artifact(view, record.namespace, pin.kind, pin.name)
        version = stored.find(pin.digest) if stored is not None else None
        if version is None or not list_reachable(view, version):
            unreachable = (
                [holder.node_id for holder in version.holders if find_node(view, holder)] if version is not None else []
            )
            alternative = f". Alternatively, bring back {' or '.join(unreachable)}" if unreachable else ""
            directory = " DIRECTORY" if pin.kind is ArtifactKind.FOLDER else ""
            artifact = f"{pin.kind.value} {pin.name} ({shorten_digest(pin.digest)})"
            command = f"cloudless {pin.kind.value} push {pin.name}{directory} -n {record.namespace}"
            yield (
                f"no reachable node has a copy of {artifact}; upload it again with `{command}`, then reapply the "
                f"workload{alternative}"
            )


def _without_holder(version: ArtifactVersion, holder: ArtifactHolder) -> ArtifactVersion:
    return replace(version, holders=tuple(other for other in version.holders if other.node_id != holder.node_id))


def _can_store(node: Node) -> bool:
    return node.info is not None and node.reachable and not node.spec.draining


def _rendezvous_hash(seed: str, node_id: str) -> bytes:
    return hashlib.sha256(f"{seed}/{node_id}".encode()).digest()
