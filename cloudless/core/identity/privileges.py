"""Detect the privileges that a workload requests, and decide who may use them.

::

    role                          may request privileges in
    admin, operator               every namespace
    operator bound to namespaces  the bound namespaces that an admin has marked as privileged

A privilege is a setting that gives a task access to its node or to other users' tasks. For containers, this is anything
that the Kubernetes *baseline* policy forbids, except for host ports. `hostPort` and `publish` are not privileges,
because neither can take a port from a running program or from cloudless
(`core.network.external_access.endpoint_reservations`). A process task shares the node's users and network, so running
as any user other than the task's own is a privilege. The declaration of each field states which of its values are
privileges (`core.manifest.declarations`).

A user who may not request privileges cannot change the template of a privileged workload or run commands in its tasks.
Scaling or deleting the workload is harmless and is allowed.

Priority is limited in a similar way, because high-priority tasks preempt the tasks of other namespaces.
"""

from __future__ import annotations

from collections.abc import Iterable

from cloudless.core.identity.authorization import Allowed, Caller, Forbidden
from cloudless.core.identity.network_access import check_network_access
from cloudless.core.manifest.declarations import SPEC
from cloudless.core.manifest.fields.declaration import LocatedField, Privilege, locate_fields
from cloudless.core.manifest.fields.writer import write_value
from cloudless.core.model import (
    NamespaceRecord,
    TaskSpec,
    WorkloadRecord,
    WorkloadSpec,
)
from cloudless.core.state.cluster_view import Task, View, find_record
from cloudless.core.tasks.task_template import same_task_template
from cloudless.errors import FieldViolation

_PRIVILEGED_FIELDS = tuple(located for located in locate_fields(SPEC, in_key_order=True) if located.field.privilege)


def find_privileges(spec: WorkloadSpec | TaskSpec) -> tuple[str, ...]:
    """Return every privilege that a spec requests, formatted as `field: value`."""
    return tuple(
        f"spec.{located.path}{f'.{key}' if key else ''}: {'true' if value is True else value}"
        for located in _PRIVILEGED_FIELDS
        for _, owner in located.find_owners(spec)
        for value, key in _find_field_privileges(located, owner, spec)
    )


def get_namespace_settings(view: View, namespace: str) -> NamespaceRecord:
    """Return the settings of a namespace, or the defaults if no admin has configured it."""
    return find_record(view, NamespaceRecord, namespace) or NamespaceRecord(name=namespace)


def is_privileged(view: View, namespace: str) -> bool:
    """Return whether a namespace allows its users to run privileged workloads."""
    return get_namespace_settings(view, namespace).privileged


def authorize_workload_change(
    view: View, caller: Caller, before: WorkloadRecord | None, after: WorkloadRecord
) -> Allowed | Forbidden:
    """Check that the caller is allowed to set the privileges, priority and networks that a workload requests.

    `before` is None for a new workload.
    """
    checks = (_check_priority, _check_privileges, _check_networks)
    decisions = (check(view, caller, before, after) for check in checks)
    denials = [decision for decision in decisions if isinstance(decision, Forbidden)]
    if not denials:
        return Allowed()
    return Forbidden(
        "; ".join(denial.reason for denial in denials),
        "; ".join(denial.hint for denial in denials),
        problems=tuple(problem for denial in denials for problem in denial.problems),
    )


def _check_privileges(
    view: View, caller: Caller, before: WorkloadRecord | None, after: WorkloadRecord
) -> Allowed | Forbidden:
    if not _is_limited(view, caller, after.namespace):
        return Allowed()
    if before is not None and same_task_template(before.spec, after.spec):
        return Allowed()
    return _deny_privileges(caller, after.namespace, find_privileges(after.spec))


def _check_networks(
    view: View, caller: Caller, before: WorkloadRecord | None, after: WorkloadRecord
) -> Allowed | Forbidden:
    return check_network_access(view, caller, after) if _is_limited(view, caller, after.namespace) else Allowed()


def authorize_exec(view: View, caller: Caller, task: Task) -> Allowed | Forbidden:
    """Check whether the caller may run commands in a task. Such commands run with the task's privileges."""
    desired = task.desired
    if not _is_limited(view, caller, desired.namespace):
        return Allowed()
    return _deny_privileges(caller, desired.namespace, find_privileges(desired.spec))


def authorize_run_arguments(view: View, caller: Caller, record: WorkloadRecord) -> Allowed | Forbidden:
    """Check whether the caller may choose the arguments of a run, which has the workload's privileges."""
    if not _is_limited(view, caller, record.namespace):
        return Allowed()
    return _deny_privileges(caller, record.namespace, find_privileges(record.spec))


def _check_priority(
    view: View, caller: Caller, before: WorkloadRecord | None, after: WorkloadRecord
) -> Allowed | Forbidden:
    """Check a workload's priority against the limit of its namespace.

    Priorities apply across namespaces, so users who are bound to namespaces have a limit. A workload may always keep
    its current priority.
    """
    limit = max(get_namespace_settings(view, after.namespace).priority_max, before.spec.priority if before else 0)
    if not caller.namespaces or after.spec.priority <= limit:
        return Allowed()
    return Forbidden(
        f"user {caller.label} cannot set spec.priority to {after.spec.priority} because the limit in namespace "
        f"{after.namespace} is {limit}",
        f"lower the priority, or ask an admin to raise the limit with `cloudless namespace set {after.namespace} "
        "--priority-max`",
        problems=(
            FieldViolation(
                "spec.priority", f"is {after.spec.priority}, but the limit in namespace {after.namespace} is {limit}"
            ),
        ),
    )


def _is_limited(view: View, caller: Caller, namespace: str) -> bool:
    return bool(caller.namespaces) and not is_privileged(view, namespace)


def _deny_privileges(caller: Caller, namespace: str, requested: tuple[str, ...]) -> Allowed | Forbidden:
    if not requested:
        return Allowed()
    return Forbidden(
        f"user {caller.label} is not allowed to use these privileges in namespace {namespace}: {'; '.join(requested)}",
        f"remove these settings, or ask an admin to allow them with `cloudless namespace set {namespace} --privileged`",
        problems=tuple(
            FieldViolation(
                privilege.partition(": ")[0],
                f"user {caller.label} is not allowed to use the privilege `{privilege}` in namespace {namespace}",
            )
            for privilege in requested
        ),
    )


def _find_field_privileges(located: LocatedField, owner: object, spec: WorkloadSpec | TaskSpec) -> Iterable[Privilege]:
    if callable(located.field.privilege):
        return located.field.privilege(owner, spec)
    return [Privilege(write_value(located.field, owner))] if located.is_set(owner) else []
