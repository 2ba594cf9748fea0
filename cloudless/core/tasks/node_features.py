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
RUN_AS_USER = "run-as-user"
MOUNTS = "mounts"
SECRETS, FILES, KEEP_VOLUMES = "secrets", "files", "keep-volumes"
GPUS, CONTAINER_GPUS = "give-gpus", "give-containers-gpus"
MOVE_VOLUMES = "move-volumes"
PROTECT_VOLUMES = "protect-volumes"
RETAIN_VOLUMES = "retain-deleted-volumes"
CONFIGS = "configs"
SERVICE_MAP = "service-map"
"""Supported by every agent since release 0.3."""
NEWER_FIELDS = "fields-of-0.2"
"""Supported by every agent since release 0.2. This feature covers all fields that an older agent would ignore."""
FIELDS_OF_0_3 = "fields-of-0.3"
"""Covers the fields that release 0.3 introduced. Supported by every agent since that release."""
FIELDS_OF_0_4 = "fields-of-0.4"
"""Covers the fields that release 0.4 introduced. Supported by every agent since that release."""
BLOCK_EGRESS = "block-egress"
"""Supported by every node that is not in plain mode. Agents do not report this feature."""
START = "start-tasks"

FIELD_RELEASES = ("0.2", "0.3", "0.4", "0.6", "0.7", "0.8", "0.9", "0.10", "0.11", "0.12", "0.13", "0.14", "0.15")
"""The releases that can have manifest fields which an older agent would ignore, up to and including this release."""


def field_feature_of(release: str) -> str:
    """Return the node feature that covers the manifest fields of a release, such as "0.3"."""
    return f"fields-of-{release}"


FIELD_FEATURES = tuple(map(field_feature_of, FIELD_RELEASES))
"""The features that the agents of this release report for the manifest fields that they support."""

_BETWEEN_LABELS = re.compile(r",|\s+(?=[^\s,=]+\s*=)")

FEATURE_DESCRIPTIONS: Mapping[str, str] = {
    LIMIT_CPU: "limit cpu",
    LIMIT_MEMORY: "limit memory",
    LIMIT_PIDS: "limit pids",
    RUN_AS_USER: "run tasks as other users",
    MOUNTS: "create private mounts for tasks",
    SECRETS: "provide secrets to tasks",
    FILES: "provide files to tasks",
    CONFIGS: "provide configs to tasks",
    SERVICE_MAP: "use the service map",
    **{field_feature_of(release): f"read release {release} manifest fields" for release in FIELD_RELEASES},
    NEWER_FIELDS: "read newer manifest fields",
    KEEP_VOLUMES: "store persistent volumes",
    GPUS: "assign GPUs to tasks",
    CONTAINER_GPUS: "assign GPUs to containers",
    MOVE_VOLUMES: "move persistent volumes",
    PROTECT_VOLUMES: "store protected volumes",
    RETAIN_VOLUMES: "retain deleted volumes",
    BLOCK_EGRESS: "block the internet access of containers",
    START: "start tasks",
    BE_REACHED: "be reached by coordinators",
}
"""A description of each feature, worded to follow "cannot"."""
_VERSION_FEATURES = frozenset({CONFIGS, SERVICE_MAP, *FIELD_FEATURES})
"""The features that a node lacks only if its agent is outdated."""


def describe_missing_feature(feature: str) -> str:
    """Return the message for a node that lacks `feature`. The message starts with "cannot"."""
    hint = " (this feature requires a newer agent)" if feature in _VERSION_FEATURES else ""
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
