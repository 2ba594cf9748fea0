"""Find the task that is using up a host's memory.

The history keeps the latest sample of the tasks' sizes for each level of free memory. It is therefore small, and it
covers a leak of seconds as well as a leak of months. A task is a suspect only if it is still growing, so a large task
that has finished starting is never blamed for the growth of another.

Another task is stopped instead of a database or a migration if it has grown by a third as much. Each point of
`oom_score_adj` counts as a thousandth of the host's memory, as in the kernel. A database with a positive value is not
stopped last. A task within its memory limit is never selected, unless that limit exceeds the host's memory.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from cloudless.core.model import TaskSpec
from cloudless.core.model.container import OOM_SCORE_MAX

Attempt = tuple[str, int]
"""The ID of a task and the number of its attempt."""

SETTLE_S = 10.0
"""A sample is repeated once after this time, which records the end of a growth that is smaller than a step."""
WINDOW_SHARE = 1 / 4
"""Growth is measured since the host last had this share of its memory more than it has now."""
RECENT_SHARE = 1 / 4
"""The last part of that period, which shows whether a growth is ongoing."""
RIVAL_SHARE = 1 / 3
"""A task is not stopped in place of another that has grown so much more."""


@dataclass(frozen=True, slots=True)
class MemorySample:
    """Both the free memory and the sizes of the tasks include swap."""

    at_s: float
    free_bytes: int
    task_bytes: Mapping[Attempt, int]


@dataclass(frozen=True, slots=True)
class Growth:
    """How much a task has grown within `period_s`, to `size_bytes`. `ongoing_bytes` omits a growth that has ended."""

    attempt: Attempt
    bytes: int
    size_bytes: int
    period_s: float
    ongoing_bytes: int


@dataclass(frozen=True, slots=True)
class Suspect:
    """`has_data` is set for a database and for a migration."""

    growth: Growth
    spec: TaskSpec
    has_data: bool


@dataclass(slots=True)
class MemoryHistory:
    """The samples, in which the free memory falls from the oldest to the newest."""

    _samples: list[MemorySample] = field(default_factory=list)
    _is_settled: bool = False

    def has_fallen(self, free_bytes: int, floor_bytes: int) -> bool:
        return bool(self._samples) and self._samples[-1].free_bytes - free_bytes >= _get_step(free_bytes, floor_bytes)

    def needs_sample(self, free_bytes: int, floor_bytes: int, now_s: float) -> bool:
        if not self._samples or self._has_changed(free_bytes, floor_bytes):
            return True
        return not self._is_settled and now_s - self._samples[-1].at_s >= SETTLE_S

    def add(self, sample: MemorySample, floor_bytes: int) -> None:
        self._is_settled = bool(self._samples) and not self._has_changed(sample.free_bytes, floor_bytes)
        self._samples = [*(older for older in self._samples if older.free_bytes > sample.free_bytes), sample]

    def list_growth(self, total_bytes: int, floor_bytes: int) -> list[Growth]:
        """Return the tasks that have grown, largest growth first. None is ongoing if others have used the memory."""
        last = self._samples[-1]
        roomy = (
            sample for sample in self._samples if sample.free_bytes >= last.free_bytes + total_bytes * WINDOW_SHARE
        )
        first = max(roomy, key=lambda sample: sample.at_s, default=self._samples[0])
        period_s = last.at_s - first.at_s
        recent = self._find_recent(period_s)
        grown, lately = _subtract(last, first), _subtract(last, recent)
        is_ours = 2 * sum(lately.values()) >= recent.free_bytes - last.free_bytes
        growths = []
        for attempt, grown_bytes in grown.items():
            ongoing_bytes = _estimate_ongoing(grown_bytes, lately.get(attempt, 0), floor_bytes) if is_ours else 0
            if ongoing_bytes and self._has_leveled_off(attempt, recent, floor_bytes):
                ongoing_bytes = 0
            growths.append(Growth(attempt, grown_bytes, last.task_bytes[attempt], period_s, ongoing_bytes))
        return sorted(growths, key=lambda growth: (-growth.ongoing_bytes, -growth.bytes, growth.attempt))

    def _find_recent(self, period_s: float) -> MemorySample:
        """Return the latest sample before the last part of a period. This skips the last sample, if possible."""
        until_s = self._samples[-1].at_s - period_s * RECENT_SHARE
        return next((sample for sample in self._samples[-2::-1] if sample.at_s <= until_s), self._samples[0])

    def _has_leveled_off(self, attempt: Attempt, recent: MemorySample, floor_bytes: int) -> bool:
        """Return whether a task's growth since `recent` has ended, as the start of a service does.

        On a host that has long been stable, `recent` is weeks old. The growth is therefore timed from its own onset.
        """
        last, base_bytes = self._samples[-1], recent.task_bytes.get(attempt, 0)
        size_bytes = last.task_bytes[attempt]
        noise_bytes = min(_get_step(0, floor_bytes), (size_bytes - base_bytes) * RECENT_SHARE / 2)
        later = (sample for sample in self._samples if sample.at_s > recent.at_s)
        onset = next((sample for sample in later if sample.task_bytes.get(attempt, 0) > base_bytes + noise_bytes), last)
        return size_bytes - self._find_recent(last.at_s - onset.at_s).task_bytes.get(attempt, 0) < noise_bytes

    def _has_changed(self, free_bytes: int, floor_bytes: int) -> bool:
        return abs(self._samples[-1].free_bytes - free_bytes) >= _get_step(free_bytes, floor_bytes)


def select_suspects(growths: Sequence[Growth], floor_bytes: int) -> list[Growth]:
    """Return the tasks that are still growing and explain a large part of the shortage."""
    largest_bytes = max((growth.ongoing_bytes for growth in growths), default=0)
    return [growth for growth in growths if growth.ongoing_bytes >= max(floor_bytes / 2, largest_bytes * RIVAL_SHARE)]


def select_culprit(suspects: Iterable[Suspect], total_bytes: int) -> Suspect | None:
    """Return the task to stop. As in the kernel, each point of `oom_score_adj` counts as a thousandth of the memory."""

    def rank(suspect: Suspect) -> tuple[bool, int]:
        score = suspect.spec.container.oom_score_adj
        return not suspect.has_data or score > 0, suspect.growth.ongoing_bytes + total_bytes * score // OOM_SCORE_MAX

    return max((suspect for suspect in suspects if not _is_exempt(suspect.spec, total_bytes)), key=rank, default=None)


def _is_exempt(spec: TaskSpec, total_bytes: int) -> bool:
    """A task can never reach a limit that exceeds the host's memory."""
    return 0 < spec.limits.memory_mb << 20 < total_bytes or spec.container.oom_score_adj == -OOM_SCORE_MAX


def _estimate_ongoing(grown_bytes: int, recent_bytes: int, floor_bytes: int) -> int:
    """A recent growth is a fluctuation if it is small, and less than half as fast as the average."""
    if recent_bytes < min(floor_bytes / 3, grown_bytes * RECENT_SHARE / 2):
        return 0
    return min(grown_bytes, round(recent_bytes / RECENT_SHARE))


def _get_step(free_bytes: int, floor_bytes: int) -> int:
    return max(floor_bytes, free_bytes) // 8


def _subtract(after: MemorySample, before: MemorySample) -> dict[Attempt, int]:
    changes = {attempt: size - before.task_bytes.get(attempt, 0) for attempt, size in after.task_bytes.items()}
    return {attempt: change for attempt, change in changes.items() if change > 0}
