"""What a workload asks beyond an ordinary one, and who may have it.

::

    who                           may ask for privileges in
    admin, operator               every namespace
    operator bound to namespaces  those of them that an admin has made privileged

Privileges are what leads out of a task to its node, or to the tasks of others. For containers that is Kubernetes'
*baseline*, except for ports of nodes: `hostPort` and `publish` are no privileges, since neither takes a port from a
running program or from cloudless (`core.exposure.claims`).
A process shares its node's users and network, so that there every user is one but its own.

Who may not ask for privileges may neither change what runs with them nor run commands beside it; scaling it, or
deleting it, is nobody's harm. Workloads that 0.1 stored keep those they have, whoever changes them.

A high priority is like a privilege, in steps: it displaces the tasks of other namespaces.
"""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.identity.access import Allowed, Caller, Forbidden
from cloudless.core.keys import Kind
from cloudless.core.model import (
    RLIMIT_UNLIMITED,
    ExecutorKind,
    NamespaceRecord,
    Rlimit,
    TaskSpec,
    Volume,
    WorkloadRecord,
    WorkloadSpec,
)
from cloudless.core.state.view import Task, View, feature_level_of
from cloudless.core.tasks.network_drives import LOCAL, find_flags
from cloudless.core.tasks.template import same_task_template
from cloudless.core.versions import has_reached

LEVEL = "0.2"
"""Before this feature level nobody could allow them, so nobody is refused."""
ORDINARY_CAPABILITIES = {
    ExecutorKind.PROCESS: frozenset({"NET_BIND_SERVICE"}),
    ExecutorKind.DOCKER: frozenset(
        "AUDIT_WRITE CHOWN DAC_OVERRIDE FOWNER FSETID KILL MKNOD NET_BIND_SERVICE SETFCAP SETGID SETPCAP SETUID "
        "SYS_CHROOT".split()
    ),
}
"""Containers have these anyway."""
ORDINARY_SYSCTLS = frozenset(
    {
        "kernel.shm_rmid_forced",
        "net.ipv4.ip_local_port_range",
        "net.ipv4.ip_local_reserved_ports",
        "net.ipv4.ip_unprivileged_port_start",
        "net.ipv4.ping_group_range",
        "net.ipv4.tcp_fin_timeout",
        "net.ipv4.tcp_keepalive_intvl",
        "net.ipv4.tcp_keepalive_probes",
        "net.ipv4.tcp_keepalive_time",
        "net.ipv4.tcp_rmem",
        "net.ipv4.tcp_syncookies",
        "net.ipv4.tcp_wmem",
    }
)
"""Those that Kubernetes calls safe."""
ORDINARY_FILE_SYSTEMS = frozenset({"nfs", "nfs4", "cifs", "smb3"})
"""What a volume of Docker's driver `local` may mount: all else may be on the node."""
ORDINARY_OPTIONS = frozenset(
    {
        "no-new-privileges",
        "no-new-privileges=false",
        "apparmor=docker-default",
        *(f"label=type:container{kind}_t" for kind in ("", "_init", "_kvm", "_engine")),
    }
)
"""Beside an SELinux level. Another AppArmor profile is none: those that a node has may allow everything."""
ORDINARY_RLIMITS = {"rtprio": 0, "nice": 20}
"""More of these is what SYS_NICE gives: a task that goes before all else on its node, coordinators included."""


def find_privileges(spec: WorkloadSpec | TaskSpec) -> tuple[str, ...]:
    """Return every privilege that a specification asks for, as `field: value`."""
    return tuple(_find_privileges(spec))


def settings_of(view: View, namespace: str) -> NamespaceRecord:
    """Return what admins allow in a namespace; the defaults if they said nothing."""
    held = view.held(Kind.NAMESPACE).get((namespace,))
    return held.record if held and isinstance(held.record, NamespaceRecord) else NamespaceRecord(name=namespace)


def is_privileged(view: View, namespace: str) -> bool:
    """Return whether an admin lets those who are bound to the namespace ask for privileges there."""
    return settings_of(view, namespace).privileged


def judge_change(
    view: View, caller: Caller, before: WorkloadRecord | None, after: WorkloadRecord
) -> Allowed | Forbidden:
    """Return whether the caller may make the workload what it is `after`; `before` None: it is new."""
    if isinstance(verdict := _judge_priority(view, caller, before, after), Forbidden):
        return verdict
    if not _is_limited(view, caller, after.namespace):
        return Allowed()
    if before is not None and same_task_template(before.spec, after.spec):
        return Allowed()
    kept = find_privileges(before.spec) if before is not None and not before.created_level else ()
    return _judge(caller, after.namespace, [each for each in find_privileges(after.spec) if each not in kept])


def judge_exec(view: View, caller: Caller, task: Task) -> Allowed | Forbidden:
    """Return whether the caller may run commands beside a task, with all that the task may."""
    desired = task.desired
    workload = view.workloads.get((desired.namespace, desired.workload))
    of_before = workload is not None and not workload.record.created_level
    if of_before or not _is_limited(view, caller, desired.namespace):
        return Allowed()
    return _judge(caller, desired.namespace, find_privileges(desired.spec))


def _judge_priority(
    view: View, caller: Caller, before: WorkloadRecord | None, after: WorkloadRecord
) -> Allowed | Forbidden:
    """Priorities decide between namespaces, so those bound to one have a limit. What a workload has it keeps."""
    most = max(settings_of(view, after.namespace).priority_max, before.spec.priority if before else 0)
    if not caller.namespaces or not has_reached(feature_level_of(view), LEVEL) or after.spec.priority <= most:
        return Allowed()
    return Forbidden(
        f"{caller.subject} is bound to {after.namespace}, where spec.priority may be at most {most}, "
        f"not {after.spec.priority}",
        f"lower it, or ask an admin for more: `cloudless namespace set {after.namespace} --priority-max`",
    )


def _is_limited(view: View, caller: Caller, namespace: str) -> bool:
    return bool(caller.namespaces) and has_reached(feature_level_of(view), LEVEL) and not is_privileged(view, namespace)


def _judge(caller: Caller, namespace: str, asked: tuple[str, ...] | list[str]) -> Allowed | Forbidden:
    if not asked:
        return Allowed()
    return Forbidden(
        f"{caller.subject} is bound to {namespace}, where these privileges are not allowed: {'; '.join(asked)}",
        f"leave them out, or ask an admin to allow them: `cloudless namespace set {namespace} --privileged`",
    )


def _find_privileges(spec: WorkloadSpec | TaskSpec) -> Iterator[str]:
    security = spec.security_context
    if spec.executor is ExecutorKind.PROCESS:
        if security.names_user:
            yield f"spec.securityContext.runAsUser: {security.run_as_user_name or security.run_as_user}"
        elif not security.run_as_non_root:
            yield "spec.securityContext.runAsNonRoot: false"
        if security.run_as_group is not None:
            yield f"spec.securityContext.runAsGroup: {security.run_as_group}"
        for section, entries in (("secrets", spec.secrets), ("files", spec.files)):
            yield from (f"spec.{section}[].uid: {entry.uid}" for entry in entries if entry.uid)
            yield from (f"spec.{section}[].gid: {entry.gid}" for entry in entries if entry.gid)
    added = [name for name in security.add_capabilities if name not in ORDINARY_CAPABILITIES[spec.executor]]
    if added:
        yield f"spec.securityContext.capabilities.add: {', '.join(added)}"
    if security.privileged:
        yield "spec.securityContext.privileged: true"
    if spec.container.host_network:
        yield "spec.hostNetwork: true"
    if spec.container.host_pid:
        yield "spec.hostPid: true"
    if spec.container.host_ipc:
        yield "spec.hostIpc: true"
    for option in security.options:
        if option not in ORDINARY_OPTIONS and not option.startswith("label=level:"):
            yield f"spec.securityContext.options: {option}"
    for device in spec.container.devices:
        yield f"spec.devices[].path: {device.path}"
    for name in sorted(spec.container.sysctls.keys() - ORDINARY_SYSCTLS):
        yield f"spec.sysctls.{name}: {spec.container.sysctls[name]}"
    for limit in security.rlimits:
        if _goes_beyond(limit):
            amount = "unlimited" if limit.hard == RLIMIT_UNLIMITED else limit.hard
            yield f"spec.securityContext.rlimits.{limit.name}: {amount}"
    for volume in spec.volumes:
        if volume.host_path:
            yield f"spec.volumes[].hostPath: {volume.host_path}{' (read-only)' if volume.read_only else ''}"
        if volume.propagation not in ("", "private"):
            yield f"spec.volumes[].propagation: {volume.propagation} ({volume.host_path})"
        yield from _find_drive_privileges(volume)


def _find_drive_privileges(volume: Volume) -> Iterator[str]:
    """Yield by what a volume of the engine may show a directory of the node, or the data of others."""
    options = volume.driver_options
    if volume.volume_name:
        yield f"spec.volumes[].volumeName: {volume.volume_name}"
    if volume.driver and volume.driver != LOCAL:
        yield f"spec.volumes[].driver: {volume.driver}"
    elif volume.driver:
        kind, device = options.get("type", ""), options.get("device", "")
        if kind not in ORDINARY_FILE_SYSTEMS:
            yield f"spec.volumes[].driverOptions.type: {kind or 'none'}"
        if flags := find_flags(volume):
            yield f"spec.volumes[].driverOptions.o: {', '.join(flags)}"
        if device.startswith("/") and not device.startswith("//"):
            yield f"spec.volumes[].driverOptions.device: {device}"


def _goes_beyond(limit: Rlimit) -> bool:
    ordinary = ORDINARY_RLIMITS.get(limit.name)
    return ordinary is not None and (limit.hard == RLIMIT_UNLIMITED or limit.hard > ordinary)
