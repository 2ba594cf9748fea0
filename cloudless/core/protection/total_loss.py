"""Determine whether a project could be recovered from its backup target if all hosts were lost now."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.backups.recovery import readiness, state_backups
from cloudless.core.backups.recovery.project_changes import find_last_change_ms
from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.targets import VersionAccess
from cloudless.core.model import BackupTargetRecord, ImagePullPolicy
from cloudless.core.orchestration.condition_evictions import has_unmanaged_data
from cloudless.core.orchestration.task_inventory import tasks_of
from cloudless.core.protection.databases import describe_restorable, find_replay_error
from cloudless.core.protection.outcomes import (
    ALL_HOSTS,
    FAILING,
    NO,
    PARTLY,
    PENDING,
    STORED,
    UNKNOWN,
    YES,
    FailureOutcome,
    Finding,
    build_outcome,
)
from cloudless.core.state.cluster_view import View
from cloudless.core.text.durations import format_age
from cloudless.core.volumes.inherited_protection import list_project_workloads

_RESULTS = {readiness.YES: YES, readiness.PARTLY: PARTLY, readiness.UNKNOWN: UNKNOWN, readiness.NO: NO}


def find_project_target(view: View, namespace: str) -> BackupTargetRecord | None:
    selected = catalog.find_target(view, catalog.resolve_policy(view, namespace, "").target)
    return selected or next(iter(catalog.list_targets(view)), None)


def assess_total_loss(view: View, namespace: str, now_ms: int) -> FailureOutcome:
    if (target := find_project_target(view, namespace)) is None:
        findings = [(NO, f"there is no backup target; run `cloudless protect {namespace} --backup-to URL`")]
    else:
        findings = [*_assess_target(view, namespace, target, now_ms), *_assess_workloads(view, namespace)]
    return build_outcome(ALL_HOSTS, "Loss of all hosts", findings)


def assess_upload(view: View, namespace: str) -> str:
    """Return the value of `CheckProtectionResponse.upload`."""
    if (target := find_project_target(view, namespace)) is None:
        return ""
    status = state_backups.get_status(view, target)
    if status.error or status.artifact_error:
        return FAILING
    is_outdated = state_backups.get_saved_at_ms(status) < find_last_change_ms(view, namespace)
    is_incomplete = status.missing_artifacts or state_backups.has_outdated_volumes(view, status)
    return PENDING if is_outdated or is_incomplete else STORED


def _assess_target(view: View, namespace: str, target: BackupTargetRecord, now_ms: int) -> Iterator[Finding]:
    recovery = next(other for other in readiness.assess_targets(view, namespace) if other.target == target.name)
    result = _RESULTS[recovery.recoverable]
    yield from ((result, note) for note in recovery.notes)
    if not recovery.recovery_point_ms:
        return
    advice = f"enable backups to a target (`cloudless protect {namespace}`)"
    if _loses_all_volumes(view, namespace):
        yield NO, f"no volume of the project has a backup in a target; {advice}"
        return
    if not recovery.volume_count and catalog.is_opted_out(view, namespace, ""):
        yield PARTLY, f"the whole project is opted out of backups; {advice}"
        return
    if recovery.state_saved_at_ms < find_last_change_ms(view, namespace):
        yield PARTLY, "the latest changes to the project's settings, secrets, images or folders are not stored yet"
    elif result == YES:
        yield YES, f"target {target.name} has the volumes, settings, secrets, and pushed images and folders"
    if target.url.startswith("/"):
        yield UNKNOWN, f"target {target.name} is a directory, which survives only if it is mounted from another machine"
    if target.version_access == VersionAccess.KEEP:
        guarantee = f"a compromised server cannot delete the file versions in target {target.name}"
        yield YES, f"{guarantee}, unless the credentials may change the bucket's settings"
    volumes = (volume for volume in catalog.list_volumes_with_data(view) if volume.namespace == namespace)
    if names := ", ".join(volume.name for volume in volumes if find_replay_error(view, volume)):
        yield PARTLY, f"the log of volume {names} cannot be replayed, so you would have to restore a backup (`--id ID`)"
        return  # The recovery point includes that log.
    age = format_age(recovery.recovery_point_ms, now_ms)
    restorable = list(describe_restorable(view, namespace, now_ms))
    exception = ", except for the archived database commits" if restorable else ""
    yield result, f"a recovery on new hosts would lose the changes of the last {age}{exception}"
    yield from ((YES, text) for text in restorable)


def _loses_all_volumes(view: View, namespace: str) -> bool:
    """A volume whose own backups a user has disabled does not count."""
    names = {volume.name for volume in catalog.list_volumes_with_data(view) if volume.namespace == namespace}
    policies = (policy for policy in catalog.list_policies(view) if policy.namespace == namespace)
    disabled = {policy.volume for policy in policies if not (policy.enabled or policy.inherits)}
    repositories = catalog.list_repositories(view, namespace)
    has_backup = any(other.snapshots and not catalog.find_storage_node(other) for other in repositories)
    return bool(names - disabled) and not has_backup


def _assess_workloads(view: View, namespace: str) -> Iterator[Finding]:
    for record in list_project_workloads(view, namespace):
        tasks = (
            t for t in tasks_of(view, namespace, record.name) if t.desired.task_generation == record.task_generation
        )
        if any(map(has_unmanaged_data, tasks)):
            yield PARTLY, f"service {record.name} loses its data in host paths or anonymous volumes"
        if record.spec.image_pull_policy is ImagePullPolicy.NEVER and not record.spec.image_digest:
            yield PARTLY, f"the image of {record.name} exists only on the hosts; use `cloudless image push`"
