"""The settings that one edit changes in a workload and in its Compose file."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from cloudless.core.network.external_access.route_edits import RouteEdit


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadEdit:
    """The settings to change. None keeps the current value. `registry_digest` is the resolved digest of `image`."""

    set_env: Mapping[str, str] = field(default_factory=dict)
    remove_env: frozenset[str] = frozenset()
    image: str | None = None
    registry_digest: str = ""
    replicas: int | None = None
    route: RouteEdit | None = None
