"""Describe the method and the expected downloads of each volume whose backups were enabled."""

from __future__ import annotations

from collections.abc import Collection

from cloudless.core.backups.methods import method_notes
from cloudless.core.backups.methods.method_advice import Profiles
from cloudless.core.backups.volumes.download_estimate import estimate_monthly_download_bytes, estimate_size_bytes
from cloudless.core.backups.volumes.placement import Assignment
from cloudless.core.backups.volumes.presets import PRESETS
from cloudless.core.backups.volumes.schedule import resolve_verify_interval_s
from cloudless.core.state import View
from cloudless.rpc.v1 import volume_backup_pb2 as pb


def describe_covered(
    view: View, entry: Assignment, profiles: Profiles, switched_ids: Collection[str], now_ms: int
) -> pb.CoveredVolume:
    """`switched_ids` contains the volumes whose method the request has changed."""
    volume, policy, repository = entry.volume, entry.policy, entry.repository
    assert repository is not None, "expected a volume with a destination"
    method = method_notes.predict_method(view, entry, profiles)
    profile = profiles.get(volume.id)
    size_bytes = estimate_size_bytes(repository, method, profile)
    notes = list(method_notes.list_notes(view, entry, method))
    if profile is not None and profile.partial:
        notes.append("Not all files could be measured in time, so the size and the download may be larger.")
    return pb.CoveredVolume(
        namespace=volume.namespace,
        name=volume.name,
        target=repository.target,
        repository_id=repository.id,
        method=method,
        notes=notes,
        size_bytes=size_bytes,
        monthly_download_bytes=estimate_monthly_download_bytes(view, repository, policy, size_bytes or 0, now_ms),
        verify_interval_s=resolve_verify_interval_s(view, repository, policy),
        needs_test_restore=method in PRESETS and volume.id in switched_ids,
    )
