"""The conversion of a PostgreSQL volume to a new major version. `core.backups.restores.data_upgrades` has the steps."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from cloudless.core.model.storage.wal_archive import DatabaseImage
from cloudless.core.model.unknown_fields import Evolving


@dataclass(frozen=True, slots=True, kw_only=True)
class DatabaseVersion(Evolving):
    """A major version, its image, and the path of its data directory in the volume.

    `c_library` is set if it is the only difference between the two versions of an upgrade.
    """

    major: str = ""
    image: DatabaseImage = field(default_factory=DatabaseImage)
    path: str = ""
    c_library: str = ""

    @property
    def label(self) -> str:
        return f"{self.major} with {self.c_library}" if self.c_library else self.major


@dataclass(frozen=True, slots=True, kw_only=True)
class DataUpgrade(Evolving):
    """`rehearsal_s` is 0 until the rehearsal has succeeded. The client must renew `expires_at_ms`."""

    workload: str
    old: DatabaseVersion
    new: DatabaseVersion
    rehearsal_s: float = 0.0
    is_converted: bool = False
    expires_at_ms: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class OtherVersion(Evolving):
    """The copy that an upgrade or its rollback has left. A rollback of `workload` to one of `images` switches to it.

    `directory_majors` has the version of each earlier directory, unless that is `current_major`. Each version is the
    `label` of a DatabaseVersion.
    """

    workload: str
    directory_id: str = ""
    major: str = ""
    current_major: str = ""
    images: tuple[DatabaseImage, ...] = ()
    switched_at_ms: int = 0
    directory_majors: Mapping[str, str] = field(default_factory=dict)
