"""Plan the protection of a project, and read its summary. Nothing in this module changes the cluster."""

from __future__ import annotations

import itertools
from collections.abc import Sequence
from dataclasses import dataclass

from cloudless.client.operations.backups.volumes.targets import find_project_target, list_targets
from cloudless.client.operations.protection.destination import DestinationPlan, plan_destination
from cloudless.client.operations.volumes.volume_paths import resolve_project_volume
from cloudless.client.progress import warn
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.client.transport.sync_client import Client
from cloudless.core.backups.volumes.targets import parse_url
from cloudless.core.compose.names import to_object_name
from cloudless.errors import Conflict, UserError
from cloudless.rpc.v1 import project_protection_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions

DEFAULT_WAL_WINDOW_S = 7 * 86_400
NAME_LENGTH_MAX = 48
"""Leaves room for a prefix and a suffix in the names of the target and the destination."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProjectPlan:
    """`new_target_url` is empty if `target` already exists. `destination` is None if notifications stay unchanged."""

    namespace: str
    exclude: tuple[str, ...]
    standbys_declined: bool | None
    proposal: pb.ProtectProjectResponse
    target: str
    new_target_url: str
    destination: DestinationPlan | None
    wal_window_s: float | None = None
    """The new window for point-in-time recovery. 0 turns it off, and None leaves it unchanged."""

    @property
    def wal_volumes(self) -> list[str]:
        databases = self.proposal.databases if self.wal_window_s else ()
        return [database.volume for database in databases if database.is_streamed or not database.obstacle]


def plan_project(
    client: Client,
    namespace: str,
    *,
    backup_url: str = "",
    s3_endpoint: str = "",
    notify_url: str = "",
    exclude: Sequence[str] = (),
    standbys: bool | None = None,
    wal_window_s: float | None = None,
) -> ProjectPlan:
    """`exclude` accepts volume names, and names and paths from the Compose file. `standbys` is remembered."""
    names = tuple(resolve_project_volume(client, namespace, text).lower().replace("_", "-") for text in exclude)
    declined = None if standbys is None else not standbys
    request = pb.ProtectProjectRequest(
        namespace=namespace, exclude=names, standbys_declined=declined, wal_window_s=wal_window_s, dry_run=True
    )
    proposal = client.call(rpc.PROTECT_PROJECT, request)
    name = to_object_name(namespace, NAME_LENGTH_MAX)
    target, url = _select_target(client, name, backup_url, s3_endpoint) if backup_url else (proposal.target, "")
    if not target:
        raise UserError(
            f"cannot protect project {namespace}, because the cluster has no backup target",
            hint="add `--backup-to s3://BUCKET/PREFIX`, or `--backup-to sftp://USER@HOST/PATH --ssh-key-file FILE`",
        )
    if url:
        _warn_about_empty_history(client, namespace, url)
    return ProjectPlan(
        namespace=namespace,
        exclude=names,
        standbys_declined=declined,
        proposal=proposal,
        target=target,
        new_target_url=url,
        destination=plan_destination(client, name, notify_url) if notify_url else None,
        wal_window_s=_select_wal_window_s(namespace, proposal, wal_window_s),
    )


def check_protection(
    client: Client, namespace: str, *, skip_hosts: bool = False, read: ReadOptions | None = None
) -> pb.CheckProtectionResponse:
    request = pb.CheckProtectionRequest(read=read, namespace=namespace, skip_hosts=skip_hosts)
    return client.call(rpc.CHECK_PROTECTION, request)


def _select_wal_window_s(
    namespace: str, proposal: pb.ProtectProjectResponse, requested_s: float | None
) -> float | None:
    """Streaming changes a database, so a project that is already protected gets it only on request."""
    if requested_s is None:
        window_s = proposal.wal_window_s or DEFAULT_WAL_WINDOW_S  # An interrupted first run may have stored one.
        return window_s if proposal.is_first_run and proposal.databases else None
    if requested_s and not proposal.databases:
        raise Conflict(
            f"--pitr requires PostgreSQL, but none was found in the volumes of project {namespace}",
            hint="check that the database's node is online, and that its data is in a volume instead of a host path",
        )
    return requested_s


def _select_target(client: Client, name: str, url: str, s3_endpoint: str) -> tuple[str, str]:
    """Return the target's name, and its URL if it is new. An existing target keeps its location and credentials."""
    url, targets = parse_url(url), list_targets(client)
    endpoint = s3_endpoint.rstrip("/") if url.startswith("s3://") else ""
    for target in targets:
        if target.url == url and endpoint in ("", target.s3_endpoint):
            return target.name, ""
    candidates = itertools.chain([name], (f"{name}-{number}" for number in itertools.count(2)))
    return next(other for other in candidates if all(target.name != other for target in targets)), url


def _warn_about_empty_history(client: Client, namespace: str, url: str) -> None:
    if (existing := find_project_target(client, namespace)) is not None:
        warn(
            f"{url} starts an empty history, and the existing backups stay in {existing.url}; to move them instead, "
            "see `cloudless backup target move --help`"
        )
