"""The setup that `test_backups` shares with other test modules."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from cloudless.adapters.state_backups.file_format import write_backup
from cloudless.core.backups.state import build_name
from cloudless.core.model import BackupSettings
from tests.unit.adapters.state_backups.file_format_fixtures import CONTENTS, SECRET, manifest_of, pieces_of

HOUR_MS = 3_600_000
ONE = BackupSettings(keep_last=1, keep_daily=0, keep_weekly=0)


def file_of(directory: Path, hour: int, cluster: str = "c1", secret: bytes | None = SECRET) -> Path:
    directory.mkdir(exist_ok=True)
    path = directory / build_name(cluster, 1_700_000_000_000 + hour * HOUR_MS, hour)
    write_backup(path, replace(manifest_of(CONTENTS), cluster_id=cluster), pieces_of(CONTENTS), secret)
    return path
