"""Read a project's metadata and source, and build the writes that deployments and removals have in common."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from cloudless.coordinator.api.secrets.configs import ConfigHandlers
from cloudless.coordinator.api.state_access import StateAccess
from cloudless.coordinator.api.workload_admission import build_write
from cloudless.core import keys
from cloudless.core.compose.plan.observed_state import ObservedProject, ObservedWorkload
from cloudless.core.compose.project_record import RECORD_CONFIG, ProjectRecord, decode_record
from cloudless.core.compose.self_contained.stored_source import StoredSource, decode_source
from cloudless.core.compose_labels import NAME_ANNOTATION, SOURCE_CONFIG
from cloudless.core.keys import Kind
from cloudless.core.model import ReleaseRecord, SecretVersion
from cloudless.core.orchestration import SpecChange
from cloudless.core.plan import Change, Precondition
from cloudless.core.secrets import LIMITS, find_secret
from cloudless.core.state import View
from cloudless.core.state.cluster_view import revision_of
from cloudless.core.state.releases import find_project, find_release
from cloudless.core.tasks.registry_digests import with_digests
from cloudless.errors import Conflict, TooLarge
from cloudless.rpc.v1.common_pb2 import WriteOptions


def get_record(view: View, namespace: str) -> ProjectRecord:
    """Return the project metadata, which is empty for a new project. Raises Conflict if it is corrupt."""
    stored = find_secret(view, namespace, RECORD_CONFIG, Kind.CONFIG)
    if (record := decode_record(stored.newest.sealed) if stored else ProjectRecord()) is None:
        raise _build_format_error(namespace, RECORD_CONFIG)
    return record


def find_source(view: View, namespace: str) -> tuple[StoredSource, SecretVersion] | None:
    """Return the stored files and their version. Raises Conflict if an unrelated config has the reserved name."""
    if (stored := find_secret(view, namespace, SOURCE_CONFIG, Kind.CONFIG)) is None:
        return None
    if (source := decode_source(stored.newest.sealed)) is None:
        raise _build_format_error(namespace, SOURCE_CONFIG)
    return source, stored.newest


def is_outdated(view: View, namespace: str, source: StoredSource) -> bool:
    """Return whether the project's newest release differs from the release of the stored files."""
    if (project := find_project(view, namespace)) is None:
        return False
    if source.release in (project.releases[-1].number, project.releases[-1].restored_number):
        return False
    deployed, newest = (find_release(view, namespace, n) for n in (source.release, project.releases[-1].number))
    return deployed is None or newest is None or _list_settings(deployed) != _list_settings(newest)


def _list_settings(release: ReleaseRecord) -> list[object]:
    """Omit the digests of tags, because a Compose file does not contain them."""
    return [(service.name, service.labels, with_digests(service.spec, {})) for service in release.services]


def choose_project_name(observed: ObservedProject, record: ProjectRecord) -> str:
    """Return the name of the deployed project if there is one, because the names of volumes derive from it."""
    deployed = (workload.record.annotations.get(NAME_ANNOTATION) for workload in observed.services.values())
    return next(filter(None, deployed), record.name or observed.namespace.replace(".", "-"))


def plan_config_write(access: StateAccess, view: View, namespace: str, name: str, value: bytes) -> tuple[Change, int]:
    """Return the change that stores a config, and the config's version after the change."""
    if len(value) > (bytes_max := LIMITS[Kind.CONFIG].value_bytes_max):
        raise TooLarge(
            f"cannot store config {name}, because it would be larger than {bytes_max // 1024} KiB",
            hint="shorten the Compose file, or deploy the project from a checkout",
        )
    decision = ConfigHandlers(access).versions.decide_set(view, (namespace, name), value, WriteOptions())
    return decision.change or Change(), decision.answer["version"]


def plan_deletions(access: StateAccess, view: View, workloads: Sequence[ObservedWorkload]) -> Change:
    now_ms, records = access.clock.wall_ms(), [workload.record for workload in workloads]
    updates = [SpecChange(replace(record, deleted_at_ms=now_ms, updated_at_ms=now_ms)) for record in records]
    subjects = (f"workload/{record.namespace}/{record.name}" for record in records)
    events = [access.event("WorkloadDeleted", subject, "deletion requested") for subject in subjects]
    return build_write(view, updates, events, "remove Compose services")


def guard_project(view: View, observed: ObservedProject) -> Change:
    """Return the preconditions that detect a concurrent change to the services, history, metadata or source."""
    namespace = observed.namespace
    refs = ((namespace, workload.record.name) for workload in observed.services.values())
    services = (Precondition(keys.workload(*ref), view.workloads[ref].mod_revision) for ref in refs)
    others = keys.project(namespace), keys.config(namespace, RECORD_CONFIG), keys.config(namespace, SOURCE_CONFIG)
    return Change(preconditions=(*services, *(Precondition(key, revision_of(view, key)) for key in others)))


def _build_format_error(namespace: str, name: str) -> Conflict:
    return Conflict(
        f"config {name} in namespace {namespace} has a reserved name, but not the expected format",
        hint=f"delete it with `cloudless config delete {name} -n {namespace}`",
    )
