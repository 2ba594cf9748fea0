"""Track which workloads use each secret or config, and select the version for each workload."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace

from cloudless.core.keys import Kind
from cloudless.core.model import SecretVersion, WorkloadRecord, WorkloadSpec
from cloudless.core.orchestration.revisions import SpecChange, change_spec, find_revision, is_rollout_complete
from cloudless.core.orchestration.status_summary import WorkloadState, summarize_workload
from cloudless.core.plan import Change, Precondition
from cloudless.core.secrets.page_configs import is_project_page, require_valid_pages
from cloudless.core.secrets.references import (
    SecretReference,
    find_versions,
    list_references,
    list_route_references,
    replace_versions,
)
from cloudless.core.secrets.secret_catalog import find_secret, key_of, require_readable
from cloudless.core.state.cluster_view import View, Workload
from cloudless.core.state.releases import list_released_services
from cloudless.core.tasks.task_template import same_task_template
from cloudless.errors import Conflict, FieldViolation, InvalidSpec


@dataclass(frozen=True, slots=True)
class SecretUsage:
    """The versions of one secret or config that are in use.

    `needed` contains the versions that current templates, running tasks or automatic rollbacks require. `wished`
    contains the versions that a manual rollback could require. `users` lists the dependent workloads and tasks for
    display.
    """

    needed: frozenset[int]
    wished: frozenset[int]
    users: tuple[str, ...]


def find_uses(view: View, namespace: str, name: str, kind: Kind = Kind.SECRET) -> SecretUsage:
    """Return the versions of a secret or config that are in use, and the workloads and tasks that use them."""
    needed: set[int] = set()
    optional: set[int] = set()
    users: dict[str, None] = {}
    for workload in _workloads_in(view, namespace):
        record = workload.record
        settled = is_rollout_complete(view, record) or not record.rollout_generation
        tasks = [view.tasks[task_id] for task_id in sorted(view.tasks_of(namespace, record.name))]
        revisions = [find_revision(view, record, generation) for generation in record.history]
        earlier = {
            number for entry in revisions if entry is not None for number in find_versions(entry.spec, kind, name)
        }
        required = find_versions(record.spec, kind, name)
        required |= {
            number for task in tasks if not task.ended for number in find_versions(task.desired.spec, kind, name)
        }
        required |= earlier if not settled else set()
        if required or any((entry.kind, entry.name) == (kind, name) for entry in list_route_references(record.spec)):
            users[f"workload {record.name}"] = None
        needed |= required
        optional |= earlier
    for service in list_released_services(view, namespace):
        optional |= find_versions(service.spec, kind, name)
    for task in view.tasks.values():  # Include the tasks of deleted workloads.
        ref = namespace, task.desired.workload
        orphaned = task.desired.namespace == namespace and ref not in view.workloads and not task.ended
        if orphaned and (versions := find_versions(task.desired.spec, kind, name)):
            needed |= versions
            users[f"task {task.id}"] = None
    return SecretUsage(frozenset(needed), frozenset(optional), tuple(users))


def map_users(view: View, namespace: str = "", kind: Kind = Kind.SECRET) -> Mapping[tuple[str, str], dict[str, int]]:
    """Map each secret or config to the workloads that use it. Each entry includes the versions in use.

    The keys are (namespace, name) pairs.
    """
    users: dict[tuple[str, str], dict[str, int]] = {}
    for (workload_namespace, workload), entry in sorted(view.workloads.items()):
        if namespace in ("", workload_namespace):
            for reference in list_route_references(entry.record.spec):
                if reference.kind is kind and (stored := find_secret(view, workload_namespace, reference.name, kind)):
                    users.setdefault((workload_namespace, reference.name), {})[workload] = stored.newest.number
            for reference in list_references(entry.record.spec):
                if reference.kind is kind:
                    users.setdefault((workload_namespace, reference.name), {})[workload] = reference.version
    return users


def resolve_secret_versions(
    view: View, namespace: str, spec: WorkloadSpec, existing: WorkloadRecord | None
) -> WorkloadSpec:
    """Pin each secret and config reference in a workload spec to a specific version.

    `existing` is the stored workload, if any. The newest versions are chosen, unless the template is otherwise
    unchanged or the workload was rolled back. Raises InvalidSpec if a secret or config does not exist.
    """
    references = list_references(spec) + list_route_references(spec)
    if not references:
        return spec
    for reference in references:
        require_readable(view, namespace, reference.name, reference.kind)
    _require_existing(view, namespace, (reference for reference in references if not is_project_page(reference)))
    require_valid_pages(view, namespace, spec)
    with_current_versions = _with_versions(view, namespace, spec, existing)
    if existing is not None and (existing.rollback_of or same_task_template(existing.spec, with_current_versions)):
        return with_current_versions
    return _with_versions(view, namespace, spec, None)


def require_project_pages(view: View, namespace: str, spec: WorkloadSpec) -> None:
    """Raise InvalidSpec if an error page has not been uploaded. Plans precede the upload, and omit this check."""
    _require_existing(view, namespace, filter(is_project_page, list_route_references(spec)))


def renew_secrets(view: View, record: WorkloadRecord, always: bool = False) -> WorkloadSpec:
    """Return a copy of a workload's spec in which every secret and config reference is updated to the newest version.

    The result is used when the workload is restarted.

    A workload that was rolled back keeps its versions unless `always` is set.
    """
    if record.rollback_of and not always:
        return record.spec
    return _with_versions(view, record.namespace, record.spec, None)


def describe_outdated(view: View, namespace: str, name: str) -> tuple[str, ...]:
    """Return a warning if a workload uses outdated versions of secrets or configs. The warning includes a fix."""
    workload = view.workloads.get((namespace, name))
    older = []
    for reference in list_references(workload.record.spec) if workload is not None else ():
        stored = find_secret(view, namespace, reference.name, reference.kind)
        if stored is not None and stored.newest.number != reference.version:
            older.append(
                f"the tasks still use version {reference.version} of {reference.kind.value} {reference.name}, but "
                f"the newest version is {stored.newest.number}"
            )
    hint = f"to use the latest secrets and configs, run `cloudless workload restart {name} -n {namespace} --new-values`"
    return (f"{'; '.join(dict.fromkeys(older))}; {hint}",) if older else ()


def _require_existing(view: View, namespace: str, references: Iterable[SecretReference]) -> None:
    problems = []
    for reference in references:
        if find_secret(view, namespace, reference.name, reference.kind) is None:
            content = " -f FILE" if reference.kind is Kind.CONFIG else ""
            hint = f"to create it, run `cloudless {reference.kind.value} set {reference.name} -n {namespace}{content}`"
            message = f"{reference.kind.value} {reference.name} does not exist in namespace {namespace}; {hint}"
            problems.append(FieldViolation(f"spec.{reference.path}", message))
    if problems:
        raise InvalidSpec(problems)


def _with_versions(view: View, namespace: str, spec: WorkloadSpec, existing: WorkloadRecord | None) -> WorkloadSpec:
    """Copy the secret and config versions of the existing workload into a new spec.

    If there is no such version or it is no longer stored, the newest version is used.
    """
    current_versions = (
        {(reference.kind, reference.name): reference.version for reference in list_references(existing.spec)}
        if existing is not None
        else {}
    )

    def choose(kind: Kind, name: str, _: int) -> SecretVersion | None:
        stored = find_secret(view, namespace, name, kind)
        return (stored.find(current_versions.get((kind, name), 0)) or stored.newest) if stored is not None else None

    return replace_versions(spec, choose)


def require_versions_exist(view: View, record: WorkloadRecord) -> None:
    """Raise Conflict if a workload refers to a deleted version of a secret or config. This can happen in a rollback."""
    for reference in list_references(record.spec):
        stored = find_secret(view, record.namespace, reference.name, reference.kind)
        if stored is None or stored.find(reference.version) is None:
            raise Conflict(
                f"the task template refers to {reference.kind.value} {reference.name} version {reference.version}, "
                "which no longer exists",
                hint="to use the latest version of the secret or config, apply a manifest with `cloudless "
                "workload apply`",
            )


def with_secret_preconditions(
    view: View, change: Change, workloads: Iterable[tuple[WorkloadRecord | None, WorkloadRecord]]
) -> Change:
    """Make a store change fail if a secret or config version that it needs is deleted concurrently. Preconditions are
    added only for newly referenced versions.

    `workloads` contains (before, after) pairs. Deleting or setting a secret or config has a precondition on its record,
    so the change also rewrites that record.
    """
    stored = {
        key_of(reference.kind, after.namespace, reference.name): find_secret(
            view, after.namespace, reference.name, reference.kind
        )
        for before, after in workloads
        for reference in list_references(after.spec) + list_route_references(after.spec)
        if before is None or reference.version not in find_versions(before.spec, reference.kind, reference.name)
    }
    existing = {key: secret for key, secret in sorted(stored.items()) if secret is not None}
    if not existing:
        return change
    unchanged = (Precondition(key, secret.mod_revision) for key, secret in existing.items())
    return replace(change, touches=(*change.touches, *existing), preconditions=(*change.preconditions, *unchanged))


def find_outdated(view: View, namespace: str, name: str, newest: int = 0, kind: Kind = Kind.SECRET) -> list[Workload]:
    """Return the workloads that do not use the newest version of a secret or config.

    If `newest` is 0, the newest stored version is used. Completed workloads are excluded, because an update would run
    them again.
    """
    secret = find_secret(view, namespace, name, kind)
    current = {newest or (secret.newest.number if secret is not None else 0)}
    return [
        workload
        for workload in _workloads_in(view, namespace)
        if not workload.record.deleted_at_ms
        and find_versions(workload.record.spec, kind, name) - current
        and summarize_workload(view, namespace, workload.record.name).state is not WorkloadState.COMPLETED
    ]


def plan_version_change(
    view: View, record: WorkloadRecord, name: str, version: SecretVersion, now_ms: int, kind: Kind = Kind.SECRET
) -> SpecChange:
    """Plan the update that switches a workload to a different version of a secret or config."""
    spec = replace_versions(record.spec, lambda of, named, _: version if (of, named) == (kind, name) else None)
    return change_spec(view, record, spec, now_ms)


def _workloads_in(view: View, namespace: str) -> Iterator[Workload]:
    return (
        workload
        for (workload_namespace, _), workload in sorted(view.workloads.items())
        if workload_namespace == namespace
    )
