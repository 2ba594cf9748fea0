"""Records that store a workload's template history and its rollout progress.

A `RevisionRecord` is written together with the change that replaces its template. Only the leader writes a
`RolloutRecord`. Both records are deleted with their workload.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from cloudless.core.model.unknown_fields import Record
from cloudless.core.model.workload import WorkloadSpec


class RolloutPhase(Enum):
    """The current phase of a rollout.

    PROGRESSING         tasks are being replaced
    PAUSED              a user has paused the rollout
    AWAITING_PROMOTION  the first new tasks are healthy, and a user must promote the rollout to continue
    COMPLETED           all tasks use the new template and are available
    FAILED              the progress deadline passed and no rollback was possible; the rollout keeps retrying
    """

    PROGRESSING = "PROGRESSING"
    PAUSED = "PAUSED"
    AWAITING_PROMOTION = "AWAITING_PROMOTION"
    COMPLETED = "COMPLETED"
    FAILED = "FAILED"


@dataclass(frozen=True, slots=True, kw_only=True)
class RevisionRecord(Record):
    """An earlier workload specification whose template has been replaced.

    `generation` is the generation of that template. `replaced_at_ms` and `reason` record when and why it was replaced.
    """

    namespace: str
    workload: str
    workload_uid: str
    generation: int
    spec: WorkloadSpec
    replaced_at_ms: int = 0
    reason: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class RolloutRecord(Record):
    """The state of a workload's latest rollout, which the leader maintains.

    - `rollout` is the workload's `rollout_generation` that this record describes.
    - `generation` is the generation of the target template.
    - `stable_generation` is the template to restore if the rollout fails, or 0 if no template is known to work.
    - `rollback_of` is the generation that this rollout reverts, or 0 if it is not a rollback. `cause` explains why.
    - `reason` explains the current `phase`.
    - `progress` is the highest progress so far, which was reached at `progress_at_ms`.
    - `allowed` is the number of slots whose update may have started so far, or 0 if batches are not used.
    - `rest_from_ms` is the time at which the last batch finished, or 0 if it has not finished.
    - `promoted` means that the template of the first new tasks is approved for all tasks.
    - `awaits_others` means that no task is replaced yet, because another workload comes first (`WorkloadSpec.after`).
    - `awaits_baseline` means that the home pages of the old tasks are being probed. `working_pages` is the result.

    The timestamps come from the wall clock of the leader of `term`, which does not jump during that term. `at_ms` is
    the time at which the record was written. The next leader carries over the time that had elapsed by then and
    continues with its own clock.

    `started_at_ms` is the start of the rollout, and `since_ms` is the start of the current phase. Both come from the
    leader at that time and are used only for display.
    """

    namespace: str
    workload: str
    workload_uid: str
    rollout: int
    generation: int
    stable_generation: int = 0
    rollback_of: int = 0
    cause: str = ""
    phase: RolloutPhase = RolloutPhase.PROGRESSING
    reason: str = ""
    started_at_ms: int = 0
    since_ms: int = 0
    progress: int = 0
    progress_at_ms: int = 0
    allowed: int = 0
    rest_from_ms: int = 0
    promoted: bool = False
    term: int = 0
    at_ms: int = 0
    awaits_others: bool = False
    awaits_baseline: bool = False
    working_pages: tuple[str, ...] = ()
