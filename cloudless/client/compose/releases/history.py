"""List and delete the releases of a Compose project, and suggest a rollback after a failed deployment."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress

from cloudless.client.compose.deployed_project import read_deployed_project
from cloudless.client.transport.rpc_catalog import DELETE_RELEASES, LIST_RELEASES
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.compose_terms import name_changes
from cloudless.core.compose.names import to_object_name
from cloudless.core.model import ReleaseSource
from cloudless.errors import CloudlessError, Conflict, RolloutFailed, StoreTimeout
from cloudless.rpc import codec
from cloudless.rpc.v1.common_pb2 import ReadOptions
from cloudless.rpc.v1.objects_pb2 import RELEASE_STATUS_HEALTHY, ReleaseSummary, ServiceChange
from cloudless.rpc.v1.release_pb2 import DeleteReleasesRequest, ListReleasesRequest, ListReleasesResponse


def list_releases(client: Client, namespace: str, *, read: ReadOptions | None = None) -> list[ReleaseSummary]:
    """Return the releases of the project in a namespace, newest first."""
    return list(client.call(LIST_RELEASES, ListReleasesRequest(read=read, namespace=namespace)).releases)


def read_history(client: Client, namespace: str) -> ListReleasesResponse:
    """Return the releases of a project, and the services that they have removed."""
    return client.call(LIST_RELEASES, ListReleasesRequest(namespace=namespace, with_removed_services=True))


def get_newest_number(releases: Sequence[ReleaseSummary]) -> int:
    return releases[0].number if releases else 0


def read_source(release: ReleaseSummary) -> ReleaseSource:
    return codec.from_message(release.source, ReleaseSource)


def format_commit(commit: str) -> str:
    return commit[:9]


def list_reverted_images(history: ListReleasesResponse, *, with_manual: bool = False) -> set[str]:
    """Return the services whose image the cluster has rolled back, and that have not been given an image since.

    `with_manual` includes the rollbacks that a user has requested.
    """
    reverted: set[str] = set()
    for release in reversed(history.releases):
        services = {change.service for change in release.changes if any(f.startswith("image") for f in change.fields)}
        if release.restored_number and (with_manual or release.HasField("auto_rollback")):
            reverted |= services
        else:
            reverted = reverted - services if release.changes else set()
    return reverted


def delete_releases(client: Client, namespace: str) -> int:
    """Delete the releases of a project that has no services left, and return their number."""
    with suppress(Conflict):  # The project still has services.
        return int(client.call(DELETE_RELEASES, DeleteReleasesRequest(namespace=namespace)).deleted)
    return 0


def describe_change(change: ServiceChange) -> str:
    fields = f": {', '.join(name_changes(change.fields))}" if change.fields else ""
    return f"{change.service} {change.action}{fields}"


@contextmanager
def suggest_rollback(client: Client, namespace: str) -> Iterator[None]:
    """Add the rollback command to the hint if the services of a new release fail or do not become ready."""
    try:
        yield
    except (RolloutFailed, StoreTimeout) as error:
        with suppress(CloudlessError):
            response = client.call(LIST_RELEASES, ListReleasesRequest(namespace=namespace))
            newest = response.releases[0] if len(response.releases) > 1 else None
            if newest is not None and newest.status != RELEASE_STATUS_HEALTHY and not newest.restored_number:
                command = f"cloudless compose rollback {format_selection(response.project, namespace)}"
                hint = f"run `{command}` to undo release {newest.number} for all services"
                error.hint = "; ".join(filter(None, (*describe_outages(client, namespace), hint, error.hint)))
        raise


def describe_outages(client: Client, namespace: str) -> list[str]:
    """Return a clause for each service that should have a ready task and has none."""
    try:
        services = read_deployed_project(client, namespace).services
    except CloudlessError:  # The caller is already reporting another error.
        return []
    summaries = {name: workload.summary for name, workload in services.items()}
    return [
        f"{name} is down"
        for name, summary in summaries.items()
        if summary.desired > summary.completed and not summary.ready and summary.state != "SCHEDULED"
    ]


def format_selection(project: str, namespace: str) -> str:
    return f"-p {project}" if project and to_object_name(project) == namespace else f"-n {namespace}"
