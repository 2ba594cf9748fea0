"""Namespace settings that administrators control."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.model.storage.standby import VolumeProtection
from cloudless.core.model.unknown_fields import Record


@dataclass(frozen=True, slots=True, kw_only=True)
class NamespaceRecord(Record):
    """The settings of one namespace.

    A namespace can be used without a record, and no record is stored if all settings have their default values.

    `privileged` allows users who are restricted to this namespace to use the features listed in
    `core.identity.privileges`. `priority_max` is the highest priority that these users can give a workload. If it is
    too high, their tasks take precedence over tasks in other namespaces.

    `cloudless protect` sets `protected_at_ms`. All volumes except `excluded_volumes` inherit `volume_protection`.
    `standbys_declined` remembers `--no-standbys` for later runs.
    """

    name: str
    privileged: bool = False
    priority_max: int = 0
    updated_at_ms: int = 0
    protected_at_ms: int = 0
    volume_protection: VolumeProtection | None = None
    excluded_volumes: tuple[str, ...] = ()
    standbys_declined: bool = False
    wal_volumes: tuple[str, ...] = ()
    """The PostgreSQL volumes whose write-ahead log is archived for `wal_window_s`."""
    wal_window_s: float = 0.0
    state_deferred_until_ms: int = 0
    """Until this time, the first `protect` is expected to end with one upload of the cluster state."""
    excluded_host_paths: tuple[str, ...] = ()
    """The host paths whose missing backup does not make `backup run` fail."""
