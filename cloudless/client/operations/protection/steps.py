"""Carry out the plan for a project. Each step is idempotent, and no volume is converted without a verified backup."""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from cloudless.client.operations.backups.volumes.backups import list_backups, request_run, wait_for_run
from cloudless.client.operations.backups.volumes.first_verification import wait_for_first_verification
from cloudless.client.operations.backups.volumes.policies import enable_backups
from cloudless.client.operations.backups.volumes.targets import set_target
from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.protection.planning import ProjectPlan, check_protection
from cloudless.client.operations.volumes.volume_protection import protect_volume, wait_protected
from cloudless.client.progress import report, report_step, warning_once
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.client.transport.sync_client import Client
from cloudless.core.protection.outcomes import FAILING, STORED
from cloudless.errors import BackupError, Conflict, WaitTimeout
from cloudless.rpc.v1.project_protection_pb2 import PlannedStandby, ProtectProjectRequest

RESTART_TIMEOUT_S = 600.0
UPLOAD_ERROR_TOLERANCE_S = 120.0
"""How long the upload of the cluster state may report an error. The leader retries during this time."""


def add_target(client: Client, plan: ProjectPlan, settings: Mapping[str, Any]) -> None:
    with report_step(f"test of target {plan.target}"):
        set_target(client, plan.target, plan.new_target_url, settings)


def protect_project(client: Client, plan: ProjectPlan, timeout_s: float) -> None:
    """Return when the standbys are ready, the services have restarted, and the target has the current state."""
    try:
        with warning_once():
            _run_steps(client, plan, timeout_s)
    except WaitTimeout as error:
        error.hint = "check `cloudless status`, and run the command again to complete the protection"
        raise
    except KeyboardInterrupt:
        report("the command was interrupted, but the finished steps remain; run it again to complete the protection")
        raise


def _run_steps(client: Client, plan: ProjectPlan, timeout_s: float) -> None:
    namespace, standbys = plan.namespace, [other for other in plan.proposal.standbys if other.action != "skip"]
    is_streamed = any(database.is_streamed for database in plan.proposal.databases)
    is_first = plan.proposal.is_first_run
    if is_first:
        # A database whose volume is about to move starts streaming afterward, so that it needs only one stream.
        _store_settings(client, plan, no_standbys=True, has_more_steps=True, with_wal=not _list_wal_stages(plan))
    elif plan.exclude or plan.proposal.obstacle:
        # Otherwise, an earlier setting would convert volumes after their backup.
        _store_settings(client, plan, no_standbys=True)
    elif is_streamed and plan.wal_window_s == 0:
        # Streaming must stop even if the backup fails.
        _store_settings(client, plan, no_standbys=any(other.action == "protect" for other in standbys))
    if is_streamed and plan.wal_window_s == 0:
        report("log streaming is turned off")
    verified = _back_up_volumes(client, plan, timeout_s)
    unready = check_protection(client, namespace, skip_hosts=True).unready_workloads
    for stage in sorted({standby.stage for standby in standbys}):
        groups = [other for other in standbys if other.stage == stage]
        for group in (other for other in groups if other.action == "protect"):
            _protect_group(client, namespace, group.volumes[0], verified)
        if is_first and stage == max(_list_wal_stages(plan), default=None):
            _store_settings(client, plan, no_standbys=True, has_more_steps=True)
        _wait_for_standbys(client, namespace, groups, timeout_s)
        later = [name for other in standbys if other.stage > stage for name in other.restarted_workloads]
        _wait_for_services(client, namespace, [*unready, *later], min(timeout_s, RESTART_TIMEOUT_S))
    has_streams = bool(plan.wal_volumes) or is_streamed
    if has_streams and is_first:
        _wait_for_streams(client, plan, timeout_s)
    # This request triggers the upload, so the stored state contains no unfinished conversion.
    _store_settings(client, plan, no_standbys=bool(plan.proposal.obstacle))
    if has_streams and not is_first:
        _wait_for_streams(client, plan, timeout_s)
    _wait_for_upload(client, plan, timeout_s)


def _list_wal_stages(plan: ProjectPlan) -> list[int]:
    """Return the stages in which the databases that are to be streamed get their standbys."""
    planned = (standby for standby in plan.proposal.standbys if standby.action == "protect")
    return [standby.stage for standby in planned if set(standby.volumes).intersection(plan.wal_volumes)]


def _store_settings(
    client: Client, plan: ProjectPlan, *, no_standbys: bool, has_more_steps: bool = False, with_wal: bool = True
) -> None:
    request = ProtectProjectRequest(
        namespace=plan.namespace,
        exclude=plan.exclude,
        no_standbys=no_standbys,
        standbys_declined=plan.standbys_declined,
        wal_window_s=plan.wal_window_s if with_wal else None,
        wal_volumes=plan.wal_volumes,
        has_more_steps=has_more_steps,
    )
    client.call(rpc.PROTECT_PROJECT, request)


def _back_up_volumes(client: Client, plan: ProjectPlan, timeout_s: float) -> set[str]:
    """Enable backups, and return the names of the volumes once each has a current, verified backup."""
    repositories = (info.repository for info in list_backups(client, plan.namespace).repositories)
    earlier_ids = {repository.id for repository in repositories if repository.backup.finished_at_ms}
    settings = {"target": plan.target, "hourly": plan.proposal.hourly, "wal_volumes": plan.wal_volumes}
    volumes = enable_backups(client, plan.namespace, "", settings).volumes
    for volume in volumes:
        for note in volume.notes if volume.needs_test_restore else ():
            report(f"volume {volume.name}: {note}")
        try:
            if volume.repository_id in earlier_ids:
                _repeat_backup(client, plan.namespace, volume.name, timeout_s)
            else:
                wait_for_first_verification(client, volume, timeout_s)
        except BackupError as error:
            disable = f"cloudless backup disable {plan.namespace}/{volume.name}"
            error.hint = f"fix the cause or run `{disable}`, and then run the command again"
            raise
    return {volume.name for volume in volumes}


def _repeat_backup(client: Client, namespace: str, name: str, timeout_s: float) -> None:
    for verify in (False, True):
        run = request_run(client, namespace, name, verify=verify)
        if wait_for_run(client, namespace, name, run, timeout_s, verify=verify).state == "VERIFIED":
            return


def _wait_for_standbys(client: Client, namespace: str, standbys: Sequence[PlannedStandby], timeout_s: float) -> None:
    for standby in standbys:
        with report_step(f"standby of volume {', '.join(standby.volumes)}"):
            wait_protected(client, namespace, standby.volumes[0], timeout_s)


def _protect_group(client: Client, namespace: str, name: str, verified: Collection[str]) -> None:
    settings = {"failover": "auto"}
    for volume in protect_volume(client, namespace, name, settings, dry_run=True).volumes:
        if volume.name not in verified and not volume.HasField("protection"):
            raise Conflict(
                f"volume {volume.name} has no verified backup, because the project changed while the command ran",
                hint="run the command again",
            )
    protect_volume(client, namespace, name, settings)


def _wait_for_streams(client: Client, plan: ProjectPlan, timeout_s: float) -> None:
    """A stream that fails ends the wait too. The summary then gives the reason."""
    namespace, is_removal = plan.namespace, plan.wal_window_s == 0
    activity = "removing the role and the settings" if is_removal else "creating the base backup"

    def poll() -> tuple[bool, None, str]:
        names = check_protection(client, namespace, skip_hosts=True).pending_streams
        return not names, None, f"{activity} of {', '.join(names)}"

    with report_step("removal of log streaming" if is_removal else "setup of the write-ahead log"):
        wait_for(poll, timeout_s, f"configured: the databases of project {namespace}")


def _wait_for_upload(client: Client, plan: ProjectPlan, timeout_s: float) -> None:
    healthy_at_s = time.monotonic()

    def poll() -> tuple[bool, None, str]:
        nonlocal healthy_at_s
        upload = check_protection(client, plan.namespace, skip_hosts=True).upload
        if upload and upload != FAILING:
            healthy_at_s = time.monotonic()
        elif time.monotonic() - healthy_at_s >= UPLOAD_ERROR_TOLERANCE_S:
            raise BackupError(
                f"the cluster state, an image or a folder cannot be stored in target {plan.target}",
                hint="fix the cause that `cloudless status` shows, and run the command again",
            )
        return (
            upload == STORED,
            None,
            "retrying a failed upload" if upload == FAILING else f"uploading to {plan.target}",
        )

    with report_step("backup of the settings, secrets, images and folders"):
        wait_for(poll, timeout_s, f"stored: the state of project {plan.namespace}")


def _wait_for_services(client: Client, namespace: str, ignored: Collection[str], timeout_s: float) -> None:
    def poll() -> tuple[bool, None, str]:
        unready = check_protection(client, namespace, skip_hosts=True).unready_workloads
        names = [name for name in unready if name not in ignored]
        return not names, None, f"these services are not ready yet: {', '.join(names)}"

    wait_for(poll, timeout_s, f"ready: project {namespace}")
