"""Determine whether an intruder on a server could destroy the backups of a project."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.placement import list_assignments
from cloudless.core.backups.volumes.targets import VersionAccess, is_s3
from cloudless.core.model import BackupTargetRecord
from cloudless.core.protection.total_loss import find_project_target
from cloudless.core.state.cluster_view import View

_GUIDE = "see docs/guides/backups.md#protect-backups-from-an-intruder"


def list_deletion_risks(view: View, namespace: str, now_ms: int) -> Iterator[str]:
    names = {entry.policy.target for entry in list_assignments(view, now_ms, namespace) if entry.policy.enabled}
    for target in catalog.list_targets(view):
        is_used = target.name in names or target is find_project_target(view, namespace)
        if is_used and target.version_access != VersionAccess.KEEP:
            yield _describe_risk(target)


def _describe_risk(target: BackupTargetRecord) -> str:
    risk = f"destroy the backups in target {target.name}"
    if not is_s3(target.url):
        return f"a compromised server could {risk}, unless the storage keeps earlier versions; {_GUIDE}"
    if target.version_access == VersionAccess.UNVERSIONED:
        return f"a compromised server could {risk}, because the bucket keeps no versions; {_GUIDE}"
    if target.version_access == VersionAccess.DELETE:
        return f"a compromised server could {risk}, because its credentials can delete versions; {_GUIDE}"
    return (
        f"a compromised server may be able to {risk}; `cloudless backup target add {target.name} {target.url}` tests "
        "this, or says why it cannot"
    )
