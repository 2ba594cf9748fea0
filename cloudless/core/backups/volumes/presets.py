"""The built-in dump methods. A preset's name is the `method` of its policies and of the backups that it creates.

The scripts are part of the agent (`agent/backups/presets/`). The method of a backup selects the script that
loads it, so a change to the policy does not affect existing backups.
"""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.backups.volumes.snapshot_tags import DUMP_METHOD


@dataclass(frozen=True, slots=True, kw_only=True)
class Preset:
    """`omits` completes the sentence "A dump omits …". Every data directory contains a file named `marker_file`."""

    name: str
    title: str
    omits: str
    marker_file: str


POSTGRESQL = Preset(
    name="postgresql",
    title="PostgreSQL",
    omits="the write-ahead log, replication slots, tablespace locations and files that do not belong to PostgreSQL",
    marker_file="PG_VERSION",
)
MYSQL = Preset(
    name="mysql",
    title="MySQL or MariaDB",
    omits="binary logs, replication settings and files that do not belong to the database server",
    marker_file="ibdata1",
)
PRESETS = {preset.name: preset for preset in (POSTGRESQL, MYSQL)}


def is_dump(method: str) -> bool:
    """Return whether a backup with this method contains a dump instead of the volume's files."""
    return method == DUMP_METHOD or method in PRESETS
