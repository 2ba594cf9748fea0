"""Implement `compose rollback`, which restores all services of an earlier release and waits until they are running.

The coordinator plans and commits the rollback. This module previews the plan, requests the confirmations, and waits.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from cloudless.client.compose.deployed_project import list_workloads
from cloudless.client.compose.hooks import Confirmation, Hooks
from cloudless.client.compose.releases.data_rollback import describe_plan, describe_reverted_writes, wait_until_switched
from cloudless.client.compose.releases.history import describe_change, get_newest_number, list_releases
from cloudless.client.compose.releases.memory_kills import warn_about_kills
from cloudless.client.compose.releases.release_wait import describe_rollback, wait_for_project
from cloudless.client.compose.safeguards.risk_review import RiskReview
from cloudless.client.compose.service_lifecycle import wait_until_removed
from cloudless.client.progress import report, warn
from cloudless.client.transport.read_cache import prefetch, reuse_reads
from cloudless.client.transport.rpc_catalog import INSPECT_ARTIFACT, RESTORE_RELEASE, RESTORE_RELEASE_WITH_DATA
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.file_index import Index
from cloudless.core.artifacts.index_encoding import decode_index
from cloudless.core.compose.compose_terms import to_compose_terms
from cloudless.core.compose.plan.project_workloads import get_service_name
from cloudless.core.compose.safeguards.folder_deletions import summarize_paths
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.text.folder_names import describe_volume_name
from cloudless.core.volumes.folder_safeguards import predict_deletions
from cloudless.errors import CloudlessError, RolloutFailed, UserError
from cloudless.rpc.v1.artifact_pb2 import InspectArtifactRequest
from cloudless.rpc.v1.objects_pb2 import AUTO_ROLLBACK_STATE_SKIPPED
from cloudless.rpc.v1.release_pb2 import FolderChange, RestoreReleaseRequest, RestoreReleaseResponse

_REMEDY = "to avoid this, select another release with --to, or revert your files and run `cloudless up`"
_INSPECT_TIMEOUT_S = 60.0


@dataclass(frozen=True, slots=True, kw_only=True)
class RollbackOptions:
    """The options of `rollback`. If `release` is 0, the coordinator selects the last healthy release.

    If `if_newest_release` is set, the rollback is rejected unless that release is still the newest release.
    `with_data` also restores the data that the release last had, which needs a confirmation unless `assume_yes` is set.
    If nobody has used the data of an unfinished release, it is restored in any case.
    """

    timeout_s: float
    release: int = 0
    if_newest_release: int = 0
    run_jobs: bool = False
    with_data: bool = False
    assume_yes: bool = False
    dry_run: bool = False
    accepted_risks: Sequence[str] = ()


def roll_back_project(client: Client, namespace: str, options: RollbackOptions, hooks: Hooks) -> RestoreReleaseResponse:
    """Restore an earlier release and wait until its services are running.

    Raises NotFound, Conflict or Denied before anything is changed, and RolloutFailed or WaitTimeout afterward.
    """
    request = RestoreReleaseRequest(
        namespace=namespace,
        number=options.release,
        if_newest_number=options.if_newest_release,
        run_jobs=options.run_jobs,
        dry_run=True,
    )
    restore = RESTORE_RELEASE_WITH_DATA if options.with_data else RESTORE_RELEASE
    preview = client.call(restore, request)
    if preview.is_data_unused and not options.with_data:
        # The old code may not run on half-migrated data, and restoring that data loses nothing.
        restore, preview = RESTORE_RELEASE_WITH_DATA, client.call(RESTORE_RELEASE_WITH_DATA, request)
    # A release that is deployed during the confirmation must not be reverted unseen.
    request.number, request.if_newest_number = preview.restored_number, preview.replaced_number
    kept_folders = _select_folders(client, request, preview.folder_changes)
    if request.synced_folders:
        preview = client.call(restore, request)
    risks = _list_risks(preview, kept_folders)
    _report_plan(preview, dry_run=options.dry_run)
    if options.dry_run:
        for risk in risks:
            warn(str(risk))
        return preview
    RiskReview(client, hooks, namespace, options.accepted_risks).confirm(risks)
    if preview.HasField("data") and not (options.assume_yes or preview.is_data_unused):
        hooks.confirm(client, _build_confirmation(namespace, preview))
    request.dry_run = False
    request.accepted_volume_changes.extend(preview.volume_changes)
    result = client.call(restore, request)
    if result.HasField("data"):
        wait_until_switched(client, namespace, result, options.timeout_s)
    wait_for_project(client, namespace, options.timeout_s)  # A repeated rollback continues an interrupted wait.
    with reuse_reads():
        prefetch(partial(list_releases, client, namespace), partial(list_workloads, client, namespace))
        _require_not_superseded(client, namespace, result)
        _wait_for_removals(client, namespace, result, options.timeout_s)
        warn_about_kills(client, namespace, result.number)
    return result


def roll_back_failure(client: Client, namespace: str, release: int, failure: RolloutFailed, timeout_s: float) -> None:
    """Roll back the release that this command has created, and put the result in the hint of its `failure`.

    A release from another command is never rolled back, and neither is a release that needs a confirmation.
    """
    if not release:
        report("nothing is rolled back, because this command did not create a release")
        return
    if _is_left_to_cluster(client, namespace, release):
        return
    options = RollbackOptions(timeout_s=timeout_s, if_newest_release=release)
    try:
        result = roll_back_project(client, namespace, options, Hooks())
    except UserError as error:
        warn(f"release {release} was not rolled back: {error.message}")
    except CloudlessError as error:
        warn(f"the rollback of release {release} did not complete: {error.message}")
        failure.hint = "run `cloudless compose history` and `cloudless compose ps` to check the project"
    else:
        failure.hint = describe_rollback(client, namespace, release, result.restored_number)


def _is_left_to_cluster(client: Client, namespace: str, release: int) -> bool:
    """A release that the leader monitors is rolled back only if the leader has skipped it and no data is at risk."""
    try:
        releases = list_releases(client, namespace)
    except CloudlessError as error:
        warn(f"cannot check whether release {release} was rolled back: {error.message}")
        return True
    rollback = next((entry.auto_rollback for entry in releases if entry.number == release), None)
    if rollback is None or not rollback.target_number:
        return False
    return rollback.state != AUTO_ROLLBACK_STATE_SKIPPED or bool(rollback.protections) or not rollback.failed_workload


def _select_folders(client: Client, request: RestoreReleaseRequest, changes: Sequence[FolderChange]) -> list[str]:
    """Add the writable folders that can be restored without deleting a file to the request. Describe the others."""
    kept = []
    for change in changes:
        digests = (change.current_digest, change.restored_digest)
        current, restored = (_read_index(client, request.namespace, digest) for digest in digests)
        if paths := predict_deletions(current, restored, lambda path: False):
            kept.append(
                f"volume {describe_volume_name(change.name)} keeps its current files, because restoring the earlier "
                f"directory would delete {summarize_paths(paths)}"
            )
        else:
            request.synced_folders.append(change.name)
    return kept


def _read_index(client: Client, namespace: str, digest: str) -> Index:
    request = InspectArtifactRequest(namespace=namespace, digest=digest)
    parts = client.stream(INSPECT_ARTIFACT, request, timeout_s=_INSPECT_TIMEOUT_S)
    return decode_index(b"".join(part.data for part in parts))


def _report_plan(plan: RestoreReleaseResponse, *, dry_run: bool) -> None:
    if plan.number:
        verb = "would roll back" if dry_run else "rolling back"
        report(f"{verb} from release {plan.replaced_number} to release {plan.restored_number}")
    for change in plan.changes:
        report(describe_change(change))
    if plan.HasField("data"):
        for line in describe_plan(plan.data, is_unused=plan.is_data_unused):
            report(line)
    for note in plan.notes:
        if note not in plan.risks:
            report(f"note: {to_compose_terms(note)}")


def _build_confirmation(namespace: str, plan: RestoreReleaseResponse) -> Confirmation:
    return Confirmation(
        namespace=namespace,
        problem=f"the rollback would revert {describe_reverted_writes(plan.data)}",
        question=f"Restore release {plan.restored_number} with its data?",
    )


def _list_risks(plan: RestoreReleaseResponse, kept_folders: Sequence[str]) -> list[Risk]:
    return [
        *(Risk(RiskKind.DATABASE_VERSION, problem, _REMEDY) for problem in plan.risks),
        *(Risk(RiskKind.EMPTY_VOLUME, problem, f"no data is deleted; {_REMEDY}") for problem in plan.volume_changes),
        *(Risk(RiskKind.PARTIAL_ROLLBACK, problem, _REMEDY) for problem in kept_folders),
    ]


def _wait_for_removals(client: Client, namespace: str, result: RestoreReleaseResponse, timeout_s: float) -> None:
    removed = {change.service for change in result.changes if change.action == "removed"}
    leaving = (workload for workload in list_workloads(client, namespace) if workload.record.deleted_at_ms)
    wait_until_removed(client, [workload for workload in leaving if get_service_name(workload) in removed], timeout_s)


def _require_not_superseded(client: Client, namespace: str, result: RestoreReleaseResponse) -> None:
    """The wait ignores deleted services and follows a newer release, so it also ends after a concurrent command."""
    number = result.number or result.replaced_number
    newest = get_newest_number(list_releases(client, namespace))
    workloads = (workload for workload in list_workloads(client, namespace) if not workload.record.deleted_at_ms)
    restored = {change.service for change in result.changes if change.action != "removed"}
    if missing := sorted(restored.difference(map(get_service_name, workloads))):
        cause = f"another command has removed service {', '.join(missing)}"
    elif newest > number:
        cause = f"another command has created release {newest}"
    else:
        return
    raise RolloutFailed(
        f"release {result.restored_number} is not running, because {cause} in the meantime",
        hint="run `cloudless compose history` and `cloudless compose ps` to check the project",
    )
