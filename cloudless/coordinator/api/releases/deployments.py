"""Extend an apply or a deletion of Compose services with the project's restarts, pending starts and history."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from typing import Any

from cloudless.coordinator.api.state_access import StateAccess
from cloudless.coordinator.identity.caller import current_actor
from cloudless.coordinator.state.release_transactions import add_history, fits
from cloudless.core.artifacts.artifact_catalog import list_artifacts
from cloudless.core.backups.restores.data_upgrades import get_upgrading
from cloudless.core.compose.releases.data_switches import plan_upgrade_switch
from cloudless.core.compose.releases.history import (
    join_restarts,
    plan_adoption,
    plan_deployment_release,
    require_no_later_release,
)
from cloudless.core.compose.releases.services import list_services
from cloudless.core.compose.releases.startup import Restart, add_pending_starts, add_restarts
from cloudless.core.manifest import WorkloadManifest
from cloudless.core.model import ReleaseKind, ReleaseSource
from cloudless.core.orchestration import SpecChange
from cloudless.core.plan import Change
from cloudless.core.registry_images.lookups import record_pulls
from cloudless.core.state import View
from cloudless.core.state.releases import is_compose_service
from cloudless.core.tasks.registry_digests import Digests
from cloudless.errors import Conflict, FieldViolation, InvalidSpec
from cloudless.rpc import codec
from cloudless.rpc.v1 import workload_pb2 as pb

STEPS_MAX = 1_000
SOURCE_BYTES_MAX = 32 * 1024


def check_preconditions(view: View, namespace: str, request: pb.ApplyWorkloadRequest) -> None:
    """Raise Conflict if another deployment has added a release, or has replaced what the caller pushed."""
    if request.HasField("if_newest_release"):
        require_no_later_release(view, namespace, request.if_newest_release)
    if not request.if_newest_digests:
        return
    newest = {stored.record.versions[-1].digest for stored in list_artifacts(view, namespace)}
    if not newest.issuperset(request.if_newest_digests):
        raise Conflict(
            "nothing was deployed, because an image or folder of this deployment was replaced in the meantime",
            hint="wait until the other deployment has finished, and then deploy again",
        )


def plan_data_switches(
    view: View, namespace: str, updates: Sequence[SpecChange], request: pb.ApplyWorkloadRequest, now_ms: int
) -> Iterator[Change]:
    """Yield the switches to converted data that belong to an apply. Raises Conflict."""
    applied = [update.record for update in updates if update.record.namespace == namespace]
    for name, order in sorted(request.upgrade_orders.items()):
        yield plan_upgrade_switch(view, get_upgrading(view, namespace, name, order), applied, now_ms)


def read_source(request: pb.ApplyWorkloadRequest) -> ReleaseSource | None:
    if request.source.ByteSize() > SOURCE_BYTES_MAX:
        raise InvalidSpec([FieldViolation("source", f"must have at most {SOURCE_BYTES_MAX} bytes")])
    return codec.from_message(request.source, ReleaseSource) if request.HasField("source") else None


def add_startup(
    view: View,
    manifests: Sequence[WorkloadManifest],
    updates: list[SpecChange],
    startup: pb.ComposeStartup,
    now_ms: int,
) -> list[SpecChange]:
    """Add the requested restarts and pending starts to the updates of an apply. Raises Conflict or InvalidSpec.

    The caller is authorized for the namespaces of the manifests, so only that namespace is changed.
    """
    namespaces = {manifest.namespace for manifest in manifests}
    if len(namespaces) != 1:
        raise InvalidSpec([FieldViolation("compose", "can be set only if all manifests are in the same namespace")])
    if len(startup.restarts) + len(startup.starts) > STEPS_MAX:
        raise InvalidSpec([FieldViolation("compose", f"must have at most {STEPS_MAX} restarts and starts")])
    (namespace,) = namespaces
    restarts = [Restart(restart.workload, restart.new_values, restart.recreate) for restart in startup.restarts]
    restarted = add_restarts(view, namespace, {update.record.name: update for update in updates}, restarts, now_ms)
    applied = {manifest.name for manifest in manifests}
    return list(add_pending_starts(view, namespace, restarted, list(startup.starts), applied).values())


def add_releases(
    access: StateAccess,
    view: View,
    change: Change,
    namespaces: Sequence[str],
    updates: Sequence[SpecChange],
    *,
    is_up: bool,
    is_restart: bool = False,
    applied: Collection[str] = (),
    removed_orphans: Collection[str] = (),
    pulled: Digests | None = None,
    source: ReleaseSource | None = None,
) -> tuple[Change, dict[str, Any]]:
    """Add a release for each project that an apply changes. Also return the response fields that describe it.

    An apply that has no space for the history is committed without a release. For `compose up`, the transaction fails
    instead, and the client repeats it as an ordinary apply. It also fails with `pulled`, which is recorded as the
    project's last pull, because the next deployment would otherwise revert these digests.
    """
    response: dict[str, Any] = {}
    for namespace in namespaces:
        records = {update.record.name: update.record for update in updates if update.record.namespace == namespace}
        merged = {**list_services(view, namespace), **records}
        services = {name: record for name, record in merged.items() if is_compose_service(record)}
        update = plan_deployment_release(
            view,
            namespace,
            services,
            current_actor(),
            access.clock.wall_ms(),
            is_up=is_up,
            applied=applied,
            removed_orphans=removed_orphans,
            source=source,
        )
        if update is None:
            continue
        if is_restart:
            update = join_restarts(view, update)
        if pulled:
            update = replace(update, project=record_pulls(update.project, pulled, access.clock.wall_ms(), retries=True))
        extended, is_stored = add_history(access.event, view, change, update)
        if is_up or pulled or fits(extended):
            change = extended
            if update.newest.kind is ReleaseKind.DEPLOYMENT and len(namespaces) == 1:
                response = {"release": update.newest.number, "release_too_large": not is_stored}
    return change, response


def add_adoption(access: StateAccess, view: View, change: Change, namespace: str) -> Change:
    """Record a project without a history before one of its services is deleted, for example as an orphan."""
    adoption = plan_adoption(view, namespace, access.clock.wall_ms())
    return add_history(access.event, view, change, adoption)[0] if adoption is not None else change
