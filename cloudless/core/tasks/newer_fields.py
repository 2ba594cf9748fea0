"""Which fields of a specification earlier releases do not know.

They are stored only from the feature level on that brought them, and an older agent would start the task without them:
so it gets none that has one (`node_features.NEWER_FIELDS` and `FIELDS_OF_*`). Only what every new workload has by
default is left out there, and the doctor says so (`core.diagnosis.agent_rules`).
"""

from __future__ import annotations

from cloudless.core.model import ConfigFile, ContainerSettings, ExecutorKind, SecretUse, TaskSpec, WorkloadSpec

_NONE = ContainerSettings()
_SIGNALS_OF_0_2 = frozenset(
    "SIGTERM SIGINT SIGQUIT SIGHUP SIGUSR1 SIGUSR2 SIGWINCH SIGABRT SIGALRM SIGCONT SIGKILL SIGRTMIN+3".split()
)


def find_newer_fields(spec: TaskSpec | WorkloadSpec) -> tuple[str, ...]:
    """Return the manifest paths of those of 0.2 that are set, below `spec`."""
    container, is_container = spec.container, spec.executor is ExecutorKind.DOCKER
    asked = {
        "workingDir": bool(spec.working_dir),
        "stopSignal": bool(spec.stop_signal),
        "logSize": spec.log_size_mb > 0,
        "securityContext.runAsUser": bool(spec.security_context.run_as_user_name),
        "securityContext.runAsNonRoot": is_container and bool(spec.security_context.run_as_non_root),
        "securityContext.privileged": spec.security_context.privileged,
    }
    if container != _NONE:
        asked |= {
            "hostname": bool(container.hostname),
            "extraHosts": bool(container.extra_hosts),
            "dns": container.dns != _NONE.dns,
            "shmSize": container.shm_mb > 0,
            "sysctls": bool(container.sysctls),
            "hostNetwork": container.host_network,
            "tty": container.tty,
            "stdin": container.stdin,
            "devices": bool(container.devices),
            "containerLabels": bool(container.labels),
        }
    return tuple(path for path, is_asked in asked.items() if is_asked)


def find_task_fields_of_0_3(spec: TaskSpec | WorkloadSpec) -> tuple[str, ...]:
    """Return the paths of those of 0.3 that are set and have no node feature of their own."""
    asked = {
        "image": bool(spec.image_digest),
        "stopSignal": bool(spec.stop_signal) and spec.stop_signal not in _SIGNALS_OF_0_2,
        "command": spec.executor is ExecutorKind.DOCKER and spec.command == ("",) and not spec.args,
    }
    for index, volume in enumerate(spec.volumes):
        asked |= {
            f"volumes[{index}].claim": bool(volume.claim),
            f"volumes[{index}].subPath": bool(volume.sub_path),
            f"volumes[{index}].noCopy": volume.no_copy,
            f"volumes[{index}].folder": bool(volume.folder or volume.folder_digest),
        }
    return (*(path for path, is_asked in asked.items() if is_asked), *find_container_fields_of_0_3(spec))


def find_container_fields_of_0_3(spec: TaskSpec | WorkloadSpec) -> tuple[str, ...]:
    """Return those among them that a process cannot have."""
    container, security = spec.container, spec.security_context
    asked = {
        "tmpfs": bool(container.tmpfs),
        "hostPid": container.host_pid,
        "hostIpc": container.host_ipc,
        "discoverPorts": container.discover_ports,
        "securityContext.runAsGroup": bool(security.run_as_group_name),
        "securityContext.supplementalGroups": bool(security.supplemental_groups),
        "securityContext.options": bool(security.options),
        "livenessProbe.image": spec.liveness_probe is not None and spec.liveness_probe.of_image,
        "readinessProbe.image": spec.readiness_probe is not None and spec.readiness_probe.of_image,
    }
    return (
        *(path for path, is_asked in asked.items() if is_asked),
        *(f"volumes[{index}].propagation" for index, one in enumerate(spec.volumes) if one.propagation),
        *(f"secrets[{index}].path" for index, one in enumerate(spec.secrets) if one.path),
    )


def find_task_fields_of_0_4(spec: TaskSpec | WorkloadSpec) -> tuple[str, ...]:
    """Return the manifest paths, below `spec`, of the fields that are set and that release 0.4 introduced."""
    sections: dict[str, tuple[SecretUse | ConfigFile, ...]] = {"secrets": spec.secrets, "files": spec.files}
    return tuple(
        f"{section}[{index}].{name}"
        for section, entries in sections.items()
        for index, entry in enumerate(entries)
        for name, is_set in (("mode", entry.mode is not None), ("uid", entry.uid), ("gid", entry.gid))
        if is_set
    )
