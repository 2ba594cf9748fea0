"""Define the features that a node can have, and parse custom node labels and capabilities.

The agent limits and isolates process tasks itself and may lack the privileges to do so, whereas a container engine
always has them. A node lists the features that it supports among its capabilities. A task is placed only on a node that
has its executor and all features that it requires (`core.scheduling.required_features`).
"""

from __future__ import annotations

import re
from collections.abc import Mapping

from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.tasks import network_drives
from cloudless.core.tasks.node_feature_warnings import BE_REACHED as BE_REACHED
from cloudless.core.tasks.node_feature_warnings import LIMIT_CPU as LIMIT_CPU
from cloudless.core.tasks.node_feature_warnings import LIMIT_MEMORY as LIMIT_MEMORY

LABEL_LENGTH_MAX = 253
LIMIT_PIDS = "limit-pids"
LIMIT_CONTAINER_MEMORY = "limit-container-memory"
"""Agents report only the lack of this feature."""
RUN_AS_USER = "run-as-user"
MOUNTS = "mounts"
SECRETS, FILES = "secrets", "files"
GPUS, CONTAINER_GPUS = "give-gpus", "give-containers-gpus"
MOVE_VOLUMES = "move-volumes"
PROTECT_VOLUMES = "protect-volumes"
RETAIN_VOLUMES = "retain-deleted-volumes"
BLOCK_EGRESS = "block-egress"
"""Supported by every node that is not in plain mode. Agents do not report this feature."""
START = "start-tasks"


def field_feature_of(release: str) -> str:
    """Return the node feature that covers the manifest fields that a release introduces."""
    return f"fields-of-{release}"


NEWEST_FIELDS = field_feature_of("0.15")
"""The feature for the manifest fields of this release, which the agents of the previous release lack."""
CAPABILITIES_FOR_0_14_COORDINATORS = (
    *map(field_feature_of, ("0.2", "0.3", "0.4", "0.6", "0.7", "0.8", "0.9", "0.10", "0.11", "0.12", "0.13", "0.14")),
    "keep-volumes",
    "configs",
    "service-map",
)
"""Every agent reports these, because a 0.14 coordinator tests for them. Delete this constant in release 0.16."""

_BETWEEN_LABELS = re.compile(r",|\s+(?=[^\s,=]+\s*=)")

FEATURE_DESCRIPTIONS: Mapping[str, str] = {
    LIMIT_CPU: "limit cpu",
    LIMIT_MEMORY: "limit memory",
    LIMIT_PIDS: "limit pids",
    RUN_AS_USER: "run tasks as other users",
    MOUNTS: "create private mounts for tasks",
    SECRETS: "provide secrets to tasks",
    FILES: "provide files to tasks",
    **dict.fromkeys(CAPABILITIES_FOR_0_14_COORDINATORS, "work with a 0.14 coordinator"),
    NEWEST_FIELDS: "read the manifest fields of this release",
    GPUS: "assign GPUs to tasks",
    CONTAINER_GPUS: "assign GPUs to containers",
    MOVE_VOLUMES: "move persistent volumes",
    PROTECT_VOLUMES: "store volumes with standbys",
    RETAIN_VOLUMES: "retain deleted volumes",
    BLOCK_EGRESS: "block the internet access of containers",
    START: "start tasks",
    BE_REACHED: "be reached by coordinators",
}
"""A description of each feature, worded to follow "cannot"."""


def describe_missing_feature(feature: str) -> str:
    """Return the message for a node that lacks `feature`. The message starts with "cannot"."""
    hint = " (this feature requires a newer agent)" if feature == NEWEST_FIELDS else ""
    return network_drives.describe_feature(feature) or f"cannot {FEATURE_DESCRIPTIONS.get(feature, feature)}{hint}"


def parse_labels(text: str) -> dict[str, str]:
    """Parse labels of the form `KEY=VALUE,…`.

    Whitespace before the next `KEY=` also separates labels. Raises ValueError.
    """
    parts = [part.partition("=") for part in _BETWEEN_LABELS.split(text) if part.strip()]
    pairs = [(key.strip(), sign, value.strip()) for key, sign, value in parts]
    if not all(key and sign and len(key) <= LABEL_LENGTH_MAX >= len(value) for key, sign, value in pairs):
        raise ValueError("must be KEY=VALUE,…")
    return {key: value for key, _, value in pairs}


def parse_capabilities(text: str) -> tuple[str, ...]:
    """Parse the custom node capabilities that an operator sets, and return them sorted. Raises ValueError."""
    names = sorted({part.strip() for part in text.split(",") if part.strip()})
    if built_in := [name for name in names if name in FEATURE_DESCRIPTIONS]:
        raise ValueError(f"must not include {', '.join(built_in)}, which the agent detects automatically")
    if not all(NAME_PATTERN.fullmatch(name) for name in names):
        raise ValueError("must be a comma-separated list of names that contain only a-z, 0-9, '-' and '.'")
    return tuple(names)
