"""Decide whether a node may fetch an artifact for the check or restore command of a volume backup."""

from __future__ import annotations

from cloudless.core.artifacts.pinned_versions import list_pins
from cloudless.core.backups.restores.data_upgrades import get_upgrade, list_upgrading
from cloudless.core.backups.volumes.base_backups import list_streams
from cloudless.core.backups.volumes.catalog import list_repositories, resolve_policy
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.restore_state import list_active_sources


def is_needed_for_commands(view: View, node_id: str, namespace: str, digest: str) -> bool:
    """Return whether a node needs a pushed image or folder to run the commands of a verification or restore."""
    for volume in list_upgrading(view):
        upgrade, is_own = get_upgrade(volume), (volume.record.namespace, volume.record.node_id) == (namespace, node_id)
        if digest and is_own and digest in (upgrade.old.image.digest, upgrade.new.image.digest):
            return True
    restoring = {source.repository_id for source, target_id in list_active_sources(view) if target_id == node_id}
    for repository in list_repositories(view, namespace):
        is_verifier = repository.verification.phase and repository.verification.node_id == node_id
        for stream in list_streams(repository):
            if stream.image.digest == digest and (
                is_verifier or repository.id in restoring or stream.node_id == node_id
            ):
                return bool(digest)
    policies = (
        resolve_policy(view, namespace, repository.volume)
        for repository in list_repositories(view, namespace)
        if repository.id in restoring or (repository.verification.phase and repository.verification.node_id == node_id)
    )
    workloads = filter(None, (view.workloads.get((namespace, policy.workload)) for policy in policies))
    return any(pin.digest == digest for workload in workloads for pin in list_pins(workload.record.spec))
