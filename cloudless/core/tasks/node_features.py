"""What a task needs its node's agent to be able to do, beside having the executor; what an operator says of a node.

A process is bounded and confined by its agent, which may lack the privileges for it; a container's engine has them. A
node names these features among its capabilities. A task is placed only where all that it needs can be kept.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from cloudless.core.keys import NAME_PATTERN
from cloudless.core.model import ExecutorKind, TaskSpec, WorkloadSpec
from cloudless.core.tasks import network_drives
from cloudless.core.tasks.gpus import count_given
from cloudless.core.tasks.newer_fields import find_newer_fields, find_task_fields_of_0_3, find_task_fields_of_0_4
from cloudless.core.tasks.shortfalls import BE_REACHED as BE_REACHED
from cloudless.core.tasks.shortfalls import LIMIT_CPU as LIMIT_CPU
from cloudless.core.tasks.shortfalls import LIMIT_MEMORY as LIMIT_MEMORY

LABEL_LENGTH_MAX = 253
LIMIT_PIDS = "limit-pids"
RUN_AS_USER = "run-as-user"
MOUNTS = "mounts"
SECRETS, FILES, KEEP_VOLUMES = "secrets", "files", "keep-volumes"
GPUS, CONTAINER_GPUS = "give-gpus", "give-containers-gpus"
MOVE_VOLUMES = "move-volumes"
RETAIN_VOLUMES = "retain-deleted-volumes"
CONFIGS = "configs"
SERVICE_MAP = "service-map"
"""Had by every agent since 0.3."""
NEWER_FIELDS = "fields-of-0.2"
"""Had by every agent since 0.2: one for all fields that an older one would overlook."""
FIELDS_OF_0_3 = "fields-of-0.3"
"""The same for every agent since 0.3."""
FIELDS_OF_0_4 = "fields-of-0.4"
"""The same for every agent since 0.4."""
START = "start-tasks"

_BETWEEN_LABELS = re.compile(r",|\s+(?=[^\s,=]+\s*=)")

WORDS: Mapping[str, str] = {
    LIMIT_CPU: "limit cpu",
    LIMIT_MEMORY: "limit memory",
    LIMIT_PIDS: "limit pids",
    RUN_AS_USER: "run tasks as other users",
    MOUNTS: "give tasks mounts of their own",
    SECRETS: "give tasks secrets",
    FILES: "give tasks files",
    CONFIGS: "give tasks stored configuration files until its agent is upgraded",
    SERVICE_MAP: "follow the service map until its agent is upgraded",
    NEWER_FIELDS: "read newer fields of the manifest until its agent is upgraded",
    FIELDS_OF_0_3: "read the manifest's fields of 0.3 until its agent is upgraded",
    FIELDS_OF_0_4: "read the manifest's fields of 0.4 until its agent is upgraded",
    KEEP_VOLUMES: "keep persistent volumes",
    GPUS: "hand over GPUs",
    CONTAINER_GPUS: "hand GPUs over to containers",
    MOVE_VOLUMES: "move persistent volumes to and from other nodes",
    RETAIN_VOLUMES: "retain deleted volumes",
    START: "start tasks",
    BE_REACHED: "be reached by coordinators",
}
"""Every feature, as it goes on after "cannot"."""


def needed_features(spec: TaskSpec | WorkloadSpec) -> tuple[str, ...]:
    """Return what a task with this specification needs, sorted."""
    keeps = any(volume.persistent for volume in spec.volumes)
    stored = any(file.config for file in spec.files)
    asked = {
        SECRETS: spec.secrets,
        FILES: spec.files,
        CONFIGS: stored,
        KEEP_VOLUMES: keeps,
        NEWER_FIELDS: find_newer_fields(spec),
        FIELDS_OF_0_3: find_task_fields_of_0_3(spec),
        FIELDS_OF_0_4: find_task_fields_of_0_4(spec),
    }
    common = (*(name for name, is_asked in asked.items() if is_asked), *network_drives.list_features(spec))
    if spec.executor is not ExecutorKind.PROCESS:
        return tuple(sorted((*common, *((CONTAINER_GPUS,) if count_given(spec) else ()))))
    limits, security = spec.limits, spec.security_context
    sets_owners = any(entry.uid or entry.gid for entries in (spec.secrets, spec.files) for entry in entries)
    wanted = {
        LIMIT_CPU: limits.cpu_millicores > 0,
        LIMIT_MEMORY: limits.memory_mb > 0,
        LIMIT_PIDS: limits.pids > 0,
        RUN_AS_USER: security.names_user or security.run_as_group is not None or sets_owners,
        GPUS: count_given(spec) > 0,
        MOUNTS: security.private_tmp or security.read_only_root or bool(spec.volumes),
    }
    return tuple(sorted((*common, *(name for name, is_wanted in wanted.items() if is_wanted))))


def describe_lack(feature: str) -> str:
    """Return what a node without this feature cannot do."""
    return WORDS.get(feature) or network_drives.describe_feature(feature) or feature


def needed_devices(spec: TaskSpec | WorkloadSpec) -> tuple[str, ...]:
    """Return the paths of the devices that the node must have, sorted."""
    return tuple(sorted(device.path for device in spec.container.devices))


def parse_labels(text: str) -> dict[str, str]:
    """Return the labels of `KEY=VALUE,…`; a blank before the next `KEY=` serves as well. Raises ValueError."""
    parts = [part.partition("=") for part in _BETWEEN_LABELS.split(text) if part.strip()]
    pairs = [(key.strip(), sign, value.strip()) for key, sign, value in parts]
    if not all(key and sign and len(key) <= LABEL_LENGTH_MAX >= len(value) for key, sign, value in pairs):
        raise ValueError("must be KEY=VALUE,…")
    return {key: value for key, _, value in pairs}


def parse_capabilities(text: str) -> tuple[str, ...]:
    """Return an operator's own names of what a node can do, sorted. Raises ValueError."""
    names = sorted({part.strip() for part in text.split(",") if part.strip()})
    if own := [name for name in names if name in WORDS]:
        raise ValueError(f"must not name {', '.join(own)}: that the agent finds out itself")
    if not all(NAME_PATTERN.fullmatch(name) for name in names):
        raise ValueError("must be names of a-z, 0-9, '-' and '.', separated by commas")
    return tuple(names)
