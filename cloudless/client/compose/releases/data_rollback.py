"""Describe and follow a rollback that restores the data too. The leader carries it out without the client."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.client.compose.releases.history import format_selection
from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.timeouts import OngoingWork
from cloudless.client.progress import report
from cloudless.client.transport.rpc_catalog import LIST_RELEASES
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.backup_labels import format_backup_time
from cloudless.core.text.durations import format_duration
from cloudless.core.text.restore_points import describe_volumes
from cloudless.errors import Conflict, RolloutFailed, WaitTimeout
from cloudless.rpc.v1 import objects_pb2 as pb
from cloudless.rpc.v1.release_pb2 import ListReleasesRequest, ListReleasesResponse, RestoredData, RestoreReleaseResponse

_ACTIVITIES = {
    pb.DATA_ROLLBACK_PHASE_PREPARING: "preparing the volumes",
    pb.DATA_ROLLBACK_PHASE_DRAINING: "holding requests and stopping the services",
    pb.DATA_ROLLBACK_PHASE_STOPPING: "stopping the databases",
}
"""The phases before the volumes are switched."""
_CONTINUES = "the rollback continues in the cluster; run `cloudless compose history` to see the result"
_MINUTES_MAX = 180


def is_active(rollback: pb.DataRollback) -> bool:
    return rollback.phase in _ACTIVITIES


def describe_progress(rollback: pb.DataRollback) -> str:
    return f"restoring the data: {rollback.message or _ACTIVITIES[rollback.phase]}"


def describe_plan(data: RestoredData, *, is_unused: bool) -> Iterator[str]:
    yield (
        f"data: restore {describe_volumes(data.volumes)} to {format_backup_time(data.captured_at_ms)}, the restore "
        f"point of release {data.point_number}"
    )
    if is_unused:
        yield "data: nobody has used it since, so only the migration is reverted"
    else:
        yield f"data: {describe_reverted_writes(data)} are reverted; they stay in a copy, so you can undo this"
    if data.stopped_services:
        yield f"these services stop for the restore: {', '.join(data.stopped_services)}"


def describe_reverted_writes(data: RestoredData) -> str:
    minutes = -(-data.reverted_s // 60)
    if minutes > _MINUTES_MAX:
        return f"the writes of the last {format_duration(data.reverted_s)}"
    return f"the writes of the last {f'{minutes} minutes' if minutes > 1 else 'minute'}"


def wait_until_switched(client: Client, namespace: str, started: RestoreReleaseResponse, timeout_s: float) -> None:
    """Wait until code and data have been restored, and report how to undo that.

    Raises Conflict if the rollback has failed without changing anything, RolloutFailed, or WaitTimeout.
    """

    def poll() -> tuple[bool, ListReleasesResponse, str]:
        history = client.call(LIST_RELEASES, ListReleasesRequest(namespace=namespace))
        if history.data_rollback.order == started.data.order and is_active(history.data_rollback):
            return False, history, OngoingWork(describe_progress(history.data_rollback))
        return True, history, ""

    try:
        history = wait_for(poll, timeout_s, "restored: the data")
    except WaitTimeout as error:
        error.hint = _CONTINUES
        raise
    except KeyboardInterrupt:
        report(_CONTINUES)
        raise
    _require_success(history.data_rollback, started.data.order)
    selection = format_selection(history.project, namespace)
    undo = f"cloudless rollback --with-data --to {started.replaced_number} {selection}"
    report(f"restored {describe_volumes(started.data.volumes)}; to undo this, run `{undo}`")


def _require_success(rollback: pb.DataRollback, order: str) -> None:
    if rollback.order != order:
        raise RolloutFailed(
            "the result of the rollback is unknown, because another command has changed the project in the meantime",
            hint="run `cloudless compose history` and `cloudless compose ps` to check the project",
        )
    if rollback.phase == pb.DATA_ROLLBACK_PHASE_FAILED:
        raise Conflict(
            f"release {rollback.target_number} was not restored: {rollback.message}",
            hint="neither the code nor the data has changed; fix the cause, and run the command again",
        )
