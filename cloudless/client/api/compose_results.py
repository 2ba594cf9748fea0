"""The public result types of the API for Compose projects."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime

from cloudless.client.api.tasks import Task


@dataclass(frozen=True, slots=True, kw_only=True)
class ComposeProject:
    """A snapshot of a deployed Compose project.

    Attributes:
        name: The name of the project.
        namespace: The namespace that contains the project's workloads.
        services: The number of services.
        running: The number of services that have a running task.
        origin: The Git repository or the directory that the project was last deployed from, if it is known.
        deployed_by: The user who last deployed the project, if the user is known.
    """

    name: str
    namespace: str
    services: int
    running: int
    origin: str | None
    deployed_by: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class ComposeService:
    """A snapshot of a service of a Compose project.

    Attributes:
        name: The name of the service in the Compose file.
        namespace: The namespace of the project.
        workload: The name of the workload that runs the service.
        state: The state of the workload, or `STOPPED` if the service was stopped with `cloudless compose stop`.
        addresses: The URLs and ports at which the service is reachable from outside the cluster.
        tasks: The active tasks, and the last task of each replica that has exited.
    """

    name: str
    namespace: str
    workload: str
    state: str
    addresses: tuple[str, ...]
    tasks: tuple[Task, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class ComposeChange:
    """The effect of a deployment on one service.

    Attributes:
        service: The name of the service in the Compose file.
        namespace: The namespace of the project.
        workload: The name of the workload that runs the service.
        action: `created`, `changed` or `unchanged`. A plan also uses `may change` if it cannot compare some content,
            such as an image that has not been built yet.
        nodes: The nodes that run the service. In a plan, these are the expected nodes, and the tuple is empty if no
            node fits or the node cannot be predicted.
        placement_reason: What determines the nodes of the service. The text may change between releases.
        overwritten_edits: In a plan, the fields that were edited in the web console and that the deployment would
            overwrite, such as `image` or `env.LOG_LEVEL`.
    """

    service: str
    namespace: str
    workload: str
    action: str
    nodes: tuple[str, ...] = ()
    placement_reason: str = ""
    overwritten_edits: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ComposePlan:
    """The changes that `Compose.up` would make.

    Attributes:
        changes: The effect on each service, in start order.
        steps: Descriptions of the builds, uploads and restarts. The text may change between releases.
        has_changes: Whether the deployment would or might change anything.
    """

    changes: tuple[ComposeChange, ...]
    steps: tuple[str, ...]
    has_changes: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class ComposeRelease:
    """A release, which is a snapshot of all services of a Compose project.

    Attributes:
        number: The number of the release. Later releases have higher numbers.
        status: `DEPLOYING`, `HEALTHY`, `FAILED` or `INTERRUPTED`.
        created_at: The time at which the release was deployed.
        created_by: The user who deployed the release, if the user is known.
        restored: The number of the release that this release restored, if it is a rollback.
        changes: Maps each service that the release changed to `added`, `changed` or `removed`.
        commit: The Git commit that the release was deployed from, if it is known.
        restore_point: The volumes whose data was saved just before the release, and is still stored.
        restored_data: Whether the release is a rollback that restored the data too.
    """

    number: int
    status: str
    created_at: datetime
    created_by: str | None
    restored: int | None
    changes: Mapping[str, str]
    commit: str | None = None
    restore_point: tuple[str, ...] = ()
    restored_data: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ComposeRollback:
    """The result of `Compose.rollback`.

    Attributes:
        restored: The number of the restored release.
        release: The number of the release that records the rollback, or `None` if there was nothing to restore.
        changes: Maps each service that the rollback changed to `added`, `changed` or `removed`.
        replaced: The number of the newest release before the rollback. Restore it to undo the rollback.
        volumes: With `with_data`, the restored volumes.
        data_time: With `with_data`, the time that the data is restored to.
        reverted_seconds: With `with_data`, the number of seconds whose writes remain only in a copy.
        stopped_services: With `with_data`, the services that stop for the restore.
        notes: Descriptions of what is not restored. The text may change between releases.
    """

    restored: int
    release: int | None
    changes: Mapping[str, str]
    replaced: int | None = None
    volumes: tuple[str, ...] = ()
    data_time: datetime | None = None
    reverted_seconds: float = 0.0
    stopped_services: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ComposeLogLine:
    """One line of a service's output. `str(line)` returns its text.

    Attributes:
        service: The name of the service in the Compose file.
        text: The line without its line break. Bytes that are not valid UTF-8 are replaced with U+FFFD.
        task_id: The task that wrote the line.
        stream: `stdout` or `stderr`.
        time: The time at which the line was written, if it is known.
    """

    service: str
    text: str
    task_id: str
    stream: str
    time: datetime | None

    def __str__(self) -> str:
        return self.text
