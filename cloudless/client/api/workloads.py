"""The public API for workloads and their rollouts."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from os import PathLike

from cloudless.client.api.logs import LogLine, read_lines
from cloudless.client.api.manifest_sources import load_manifests
from cloudless.client.api.session import Session, SessionBound
from cloudless.client.api.stream import Stream
from cloudless.client.api.timestamps import to_datetime
from cloudless.client.compose.hooks import Hooks
from cloudless.client.compose.safeguards.risk_review import RiskReview
from cloudless.client.operations.polling import wait_deleted
from cloudless.client.operations.timeouts import ROLLOUT_TIMEOUT_S, shorten_timeout
from cloudless.client.operations.workloads import lifecycle, queries, rollouts
from cloudless.client.operations.workloads.apply import apply_workloads
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.safeguards.risk import parse_kinds
from cloudless.rpc.v1 import workload_pb2


@dataclass(frozen=True, slots=True, kw_only=True)
class Workload:
    """A snapshot of a workload.

    Attributes:
        namespace: The namespace of the workload.
        name: The name of the workload.
        state: The state that `cloudless workload list` shows, such as `RUNNING`, `COMPLETED` or `FAILED`.
        replicas: The desired number of tasks.
        ready: The number of tasks that are running and ready.
        image: The container image, or `None` if the workload runs processes.
        labels: The labels in the manifest's `metadata`.
        generation: A number that increases with every change to the workload.
        created_at: The time at which the workload was created.
    """

    namespace: str
    name: str
    state: str
    replicas: int
    ready: int
    image: str | None
    labels: Mapping[str, str]
    generation: int
    created_at: datetime


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadChange:
    """The effect of a request on one workload.

    Attributes:
        namespace: The namespace of the workload.
        name: The name of the workload.
        action: `created`, `changed` or `unchanged`. Only `apply` and `preview` compare the old and new settings. The
            other methods always report `changed`.
        generation: The generation of the workload after the change.
    """

    namespace: str
    name: str
    action: str
    generation: int


class Rollout(SessionBound):
    """A change that the cluster has accepted. The cluster carries it out whether or not you wait for it."""

    def __init__(self, session: Session, results: Sequence[workload_pb2.ApplyResult]) -> None:
        super().__init__(session)
        self._results = tuple(results)

    @property
    def changes(self) -> tuple[WorkloadChange, ...]:
        """The effect on each workload."""
        return tuple(map(_to_change, self._results))

    def wait(self, timeout: float = ROLLOUT_TIMEOUT_S) -> tuple[Workload, ...]:
        """Wait until all tasks use the new template and are ready, and return the workloads.

        If you omit `timeout`, the wait continues for up to an hour while a migration is making progress.

        Raises:
            RolloutFailed: The new tasks are crashing, or the change was rolled back or superseded.
            WaitTimeout: The rollout has not finished after `timeout`. It continues.
        """
        return self._wait_for_each(rollouts.wait_applied, timeout)

    def wait_completed(self, timeout: float = 300.0) -> tuple[Workload, ...]:
        """Wait until all tasks of a job have succeeded, and return the workloads.

        Raises:
            InvalidSpec: A workload is not a job, because its restart policy is `ALWAYS`.
            RolloutFailed: A task failed and will not be restarted.
            WaitTimeout: The job has not finished after `timeout`. It continues.
        """
        return self._wait_for_each(
            lambda client, result, timeout_s: rollouts.wait_completed(client, result.namespace, result.name, timeout_s),
            timeout,
        )

    def _wait_for_each(
        self, wait: Callable[[Client, workload_pb2.ApplyResult, float], object], timeout_s: float
    ) -> tuple[Workload, ...]:
        with self._session.operation() as client:
            started_s = time.monotonic()
            for result in self._results:
                wait(client, result, shorten_timeout(timeout_s, round(time.monotonic() - started_s, 1)))
            return tuple(_get_workload(client, result.namespace, result.name) for result in self._results)


class Workloads(SessionBound):
    """The workloads of a cluster."""

    def apply(
        self,
        *manifests: str | PathLike[str] | Mapping[str, object],
        namespace: str | None = None,
        accept: Sequence[str] = (),
    ) -> Rollout:
        """Create or update workloads in one atomic change. The method does not wait for their tasks.

        Args:
            manifests: Either the paths of manifest files and directories, or manifests as dictionaries.
            namespace: The namespace for manifests that do not specify one.
            accept: The [kinds of risk](../guides/safeguards.md#risks) to accept, such as `database-version`.

        Raises:
            InvalidSpec: A manifest is invalid or cannot be read. Nothing was changed.
            Conflict: A manifest conflicts with another workload, or has a risk. Nothing was changed.
        """
        return Rollout(self._session, self._apply(manifests, namespace, accept, dry_run=False))

    def preview(
        self, *manifests: str | PathLike[str] | Mapping[str, object], namespace: str | None = None
    ) -> tuple[WorkloadChange, ...]:
        """Validate manifests and return the changes that `apply` would make, without changing anything."""
        return tuple(map(_to_change, self._apply(manifests, namespace, (), dry_run=True)))

    def list(self, *, labels: Mapping[str, str] | None = None, namespace: str | None = None) -> tuple[Workload, ...]:
        """Return all workloads, or only the workloads that have all of the given `labels`."""
        with self._session.operation() as client:
            workloads = queries.list_workloads(client, self._session.select_namespace(namespace), labels)
        return tuple(map(_to_workload, workloads))

    def get(self, name: str, *, namespace: str | None = None) -> Workload:
        """Return one workload.

        Raises:
            NotFound: The workload does not exist.
        """
        with self._session.operation() as client:
            return _get_workload(client, *self._session.split_name(name, namespace))

    def scale(self, name: str, replicas: int, *, namespace: str | None = None) -> Rollout:
        """Change the number of replicas."""
        with self._session.operation() as client:
            return self._track(lifecycle.scale_workload(client, *self._session.split_name(name, namespace), replicas))

    def restart(self, name: str, *, namespace: str | None = None) -> Rollout:
        """Start a rollout that replaces every task of a workload. A finished job runs again."""
        with self._session.operation() as client:
            return self._track(rollouts.restart_workload(client, *self._session.split_name(name, namespace)))

    def rollback(self, name: str, *, namespace: str | None = None) -> Rollout:
        """Restore the previous template of a workload, like `cloudless workload rollout undo`."""
        with self._session.operation() as client:
            return self._track(rollouts.update_rollout(client, *self._session.split_name(name, namespace), "undo"))

    def delete(self, name: str, *, namespace: str | None = None, timeout: float = 300.0) -> None:
        """Delete a workload, and wait until its tasks have stopped. Its volumes are kept.

        With a `timeout` of 0, the method does not wait.

        Raises:
            NotFound: The workload does not exist.
            WaitTimeout: The workload still has tasks after `timeout`. The deletion continues.
        """
        with self._session.operation() as client:
            namespace, name = self._session.split_name(name, namespace)
            lifecycle.delete_workload(client, namespace, name)
            if timeout:
                wait_deleted(client, namespace, name, timeout)

    def logs(
        self,
        name: str,
        *,
        namespace: str | None = None,
        follow: bool = False,
        tail: int | None = None,
        since: float | datetime | None = None,
        until: float | datetime | None = None,
        previous: bool = False,
    ) -> Stream[LogLine]:
        """Return the output of all tasks of a workload. Errors from the cluster are raised during the iteration.

        Args:
            follow: Also return new output, until the workload is deleted or has finished. If a coordinator fails, the
                stream continues on another coordinator, and may repeat the lines of about one second.
            tail: Start with this number of lines from each task. Default: all retained lines.
            since: Start at this time or this number of seconds ago, and include the output of replaced tasks.
            until: End before this time or this number of seconds ago. `tail` counts back from it.
            previous: Return the output from before each task's last restart.

        Raises:
            NotFound: The workload does not exist.
            Unavailable: The output of a task cannot be read, or the stream could not reconnect.
        """

        def open_lines(client: Client) -> Iterator[LogLine]:
            selected_namespace, workload = self._session.split_name(name, namespace)
            return read_lines(
                client,
                namespace=selected_namespace,
                workload=workload,
                follow=follow,
                tail=tail,
                since=since,
                until=until,
                previous=previous,
            )

        return self._session.stream(open_lines)

    def _apply(
        self,
        sources: Sequence[str | PathLike[str] | Mapping[str, object]],
        namespace: str | None,
        accept: Sequence[str],
        *,
        dry_run: bool,
    ) -> Sequence[workload_pb2.ApplyResult]:
        namespace = namespace or None  # an empty string must not bypass the session's namespace
        accepted = parse_kinds(accept)
        with self._session.operation() as client:
            review = RiskReview(client, Hooks(), namespace or "default", accepted)
            return apply_workloads(
                client,
                load_manifests(sources),
                self._session.select_namespace(namespace),
                self._session.find_namespace_source(namespace),
                dry_run=dry_run,
                review=review.show if dry_run else review.confirm,
            )

    def _track(self, workload: workload_pb2.Workload) -> Rollout:
        record = workload.record
        result = workload_pb2.ApplyResult(
            namespace=record.namespace, name=record.name, action="changed", generation=record.generation
        )
        return Rollout(self._session, [result])


def _get_workload(client: Client, namespace: str, name: str) -> Workload:
    return _to_workload(queries.get_workload(client, namespace, name).workload)


def _to_workload(workload: workload_pb2.Workload) -> Workload:
    record, summary = workload.record, workload.summary
    return Workload(
        namespace=record.namespace,
        name=record.name,
        state=summary.state,
        replicas=summary.desired,
        ready=summary.ready,
        image=record.spec.image or None,
        labels=dict(record.labels),
        generation=record.generation,
        created_at=to_datetime(record.created_at_ms),
    )


def _to_change(result: workload_pb2.ApplyResult) -> WorkloadChange:
    return WorkloadChange(
        namespace=result.namespace, name=result.name, action=result.action, generation=result.generation
    )
