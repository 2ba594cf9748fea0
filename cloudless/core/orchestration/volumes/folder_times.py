"""Since when a workload has wanted the version of a folder that its task fills a claim from.

Workloads that share the claim are updated one after the other, and their tasks start in any order. The version that was
wanted last counts. So neither a restart nor a replacement takes files back, and a rollback does: it is a new wish.
"""

from __future__ import annotations

from collections.abc import Iterable

from cloudless.core.model import Volume, WorkloadRecord
from cloudless.core.orchestration.revisions import find_revision
from cloudless.core.state.view import View


def find_folder_times(view: View, record: WorkloadRecord, generation: int, volumes: Iterable[Volume]) -> dict[str, int]:
    """Return the time for each claim with a folder among the `volumes` of a template, by the volume's name."""
    return {one.name: _find_since_ms(view, record, generation, one) for one in volumes if one.claim and one.folder}


def _find_since_ms(view: View, record: WorkloadRecord, generation: int, volume: Volume) -> int:
    since_ms = record.created_at_ms
    for earlier in record.history:
        if earlier == generation:
            break
        kept = find_revision(view, record, earlier)
        had = {(one.claim, one.folder_digest) for one in kept.spec.volumes} if kept is not None else ()
        if kept is not None and (volume.claim, volume.folder_digest) not in had:
            since_ms = max(since_ms + 1, kept.replaced_at_ms)  # coordinators' clocks differ
    return since_ms
