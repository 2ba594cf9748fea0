"""Determine which node features and devices a task requires.

This module is separate from `core.tasks.node_features`, so that agents do not load the manifest field declarations.
"""

from __future__ import annotations

from cloudless.core.manifest.version_gates import find_field_features
from cloudless.core.model import ExecutorKind, TaskSpec, WorkloadSpec
from cloudless.core.tasks import network_drives
from cloudless.core.tasks.gpus import count_assigned_gpus
from cloudless.core.tasks.node_features import (
    BLOCK_EGRESS,
    CONTAINER_GPUS,
    FILES,
    GPUS,
    LIMIT_CPU,
    LIMIT_MEMORY,
    LIMIT_PIDS,
    MOUNTS,
    RUN_AS_USER,
    SECRETS,
)
from cloudless.core.tasks.reported_devices import is_reported


def needed_features(spec: TaskSpec | WorkloadSpec) -> tuple[str, ...]:
    """Return the sorted node features that a task with this spec requires."""
    file_features = (name for name, entries in ((SECRETS, spec.secrets), (FILES, spec.files)) if entries)
    common = (*find_field_features(spec), *network_drives.list_features(spec), *file_features)
    if spec.executor is not ExecutorKind.PROCESS:
        container_features = {
            CONTAINER_GPUS: count_assigned_gpus(spec) > 0,
            BLOCK_EGRESS: spec.container.restricts_egress,
        }
        return tuple(sorted((*common, *(name for name, is_needed in container_features.items() if is_needed))))
    limits, security = spec.limits, spec.security_context
    sets_owners = any(entry.uid or entry.gid for entries in (spec.secrets, spec.files) for entry in entries)
    process_features = {
        LIMIT_CPU: limits.cpu_millicores > 0,
        LIMIT_MEMORY: limits.memory_mb > 0,
        LIMIT_PIDS: limits.pids > 0,
        RUN_AS_USER: security.names_user or security.run_as_group is not None or sets_owners,
        GPUS: count_assigned_gpus(spec) > 0,
        MOUNTS: security.private_tmp or security.read_only_root or bool(spec.volumes),
    }
    return tuple(sorted((*common, *(name for name, is_needed in process_features.items() if is_needed))))


def needed_devices(spec: TaskSpec | WorkloadSpec) -> tuple[str, ...]:
    """Return the sorted paths of the host devices that a node must report in order to run a task."""
    return tuple(sorted(device.path for device in spec.container.devices if is_reported(device.path)))
