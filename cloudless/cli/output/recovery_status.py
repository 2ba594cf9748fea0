"""Show what could be recovered from each backup target."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from cloudless.cli.output.formats import Column, Listing
from cloudless.cli.output.object_views import now_ms
from cloudless.cli.output.serialization import to_plain
from cloudless.core.text.backup_labels import format_backup_time
from cloudless.core.text.durations import format_age
from cloudless.core.text.folder_names import replace_folder_names
from cloudless.rpc.v1.volume_backup_pb2 import TargetRecovery


def list_notes(targets: Iterable[TargetRecovery]) -> Iterator[str]:
    return (f"  {recovery.target}: {replace_folder_names(note)}" for recovery in targets for note in recovery.notes)


def _format_recovery_point(recovery: TargetRecovery) -> str:
    at_ms = recovery.recovery_point_ms
    return f"{format_backup_time(at_ms)} ({format_age(at_ms, now_ms())} ago)" if at_ms else "-"


def _format_artifacts(recovery: TargetRecovery) -> str:
    if recovery.missing_artifact_count:
        return f"{recovery.missing_artifact_count} missing"
    return "complete" if recovery.state_saved_at_ms else "-"


RECOVERY: Listing[TargetRecovery] = Listing(
    kind="backup-target",
    name=lambda recovery: recovery.target,
    plain=to_plain,
    columns=[
        Column("TARGET", lambda recovery: recovery.target),
        Column("RECOVERABLE", lambda recovery: recovery.recoverable.lower()),
        Column("RECOVERY-POINT", _format_recovery_point),
        Column("STATE-AGE", lambda recovery: format_age(recovery.state_saved_at_ms, now_ms()), wide=True),
        Column("IMAGES", _format_artifacts, secondary=True),
        Column("VOLUMES", lambda recovery: f"{recovery.recoverable_volume_count}/{recovery.volume_count}"),
    ],
)
