"""Schedules, pre-deploy steps and their runs.

A run executes a workload's template once, in a task that is not a replica and is never replaced.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum

from cloudless.core.model.unknown_fields import Evolving, Record

STEP_TIMEOUT_S = 300.0
"""How long a pre-deploy step without a `timeout` may run without progress."""


class OverlapPolicy(Enum):
    """What happens to a run that is due while the previous run is still active."""

    SKIP = "SKIP"
    QUEUE = "QUEUE"
    REPLACE = "REPLACE"
    ALLOW = "ALLOW"


@dataclass(frozen=True, slots=True, kw_only=True)
class RunSchedule(Evolving):
    """The schedule of a workload. An empty `time_zone` means UTC, and a `timeout_s` of 0 means no timeout."""

    cron: str = ""
    time_zone: str = ""
    overlap: OverlapPolicy = OverlapPolicy.SKIP
    timeout_s: float = 3_600.0


@dataclass(frozen=True, slots=True, kw_only=True)
class PreDeployStep(Evolving):
    """A command that must succeed before a new template gets replicas. Empty fields use the template's values.

    `has_explicit_timeout` distinguishes a `timeout` that equals the default from an omitted one. It is not compared,
    because older records lack it, and adding it must not replace any task.
    """

    command: tuple[str, ...] = ()
    args: tuple[str, ...] = ()
    image: str = ""
    image_digest: str = ""
    env: Mapping[str, str] = field(default_factory=dict)
    working_dir: str = ""
    run_as_user: int | None = None
    run_as_user_name: str = ""
    run_as_group: int | None = None
    run_as_group_name: str = ""
    timeout_s: float = STEP_TIMEOUT_S
    registry_digest: str = ""
    has_explicit_timeout: bool = field(default=False, compare=False)

    @property
    def has_default_timeout(self) -> bool:
        return self.timeout_s == STEP_TIMEOUT_S and not self.has_explicit_timeout


class RunTrigger(Enum):
    SCHEDULE = "SCHEDULE"
    MANUAL = "MANUAL"
    PRE_DEPLOY = "PRE_DEPLOY"


class RunState(Enum):
    """The state of a run. A PENDING run has no task yet. A run is STOPPED only as the result of a user's decision."""

    PENDING = "PENDING"
    RUNNING = "RUNNING"
    SUCCEEDED = "SUCCEEDED"
    FAILED = "FAILED"
    TIMED_OUT = "TIMED_OUT"
    STOPPED = "STOPPED"
    SKIPPED = "SKIPPED"


@dataclass(frozen=True, slots=True, kw_only=True)
class Run(Evolving):
    """One entry in the run history of a workload.

    - `message` explains why the run is waiting, was skipped or did not succeed.
    - `due_ms` is the due time of a scheduled run. A SKIPPED entry covers the due times since `skipped_from_ms`.
    - `while_stopped` means that a user requested the run while the workload was scaled to 0.
    - `rollout` is the workload's `rollout_generation` when the run was requested or, for a scheduled run, started.
    - `step` is the position of a pre-deploy step, starting at 1.
    - `elapsed_ms` is the time that counted toward the timeout at `checkpoint_ms`, on the clock of the leader of
      `checkpoint_term`.
    - `has_idle_timeout` means that the timeout restarts whenever the task makes progress.
    """

    number: int = 0
    trigger: RunTrigger = RunTrigger.SCHEDULE
    state: RunState = RunState.PENDING
    message: str = ""
    created_at_ms: int = 0
    due_ms: int = 0
    skipped_from_ms: int = 0
    args: tuple[str, ...] = ()
    while_stopped: bool = False
    rollout: int = 0
    step: int = 0
    task_id: str = ""
    node_id: str = ""
    started_at_ms: int = 0
    finished_at_ms: int = 0
    exit_code: int | None = None
    timeout_s: float = 0.0
    elapsed_ms: int = 0
    checkpoint_ms: int = 0
    checkpoint_term: int = 0
    reason_code: str = ""
    has_idle_timeout: bool = False

    @property
    def active(self) -> bool:
        return self.state in (RunState.PENDING, RunState.RUNNING)

    @property
    def failed(self) -> bool:
        return self.state in (RunState.FAILED, RunState.TIMED_OUT)


@dataclass(frozen=True, slots=True, kw_only=True)
class RunHistory(Record):
    """The recent runs of a workload, oldest first. The record is deleted with the workload.

    - `schedule` identifies the cron expression and time zone that are in effect, or is "" if there is none.
    - `schedule_error` explains why the leader cannot evaluate the schedule.
    - `handled_until_ms` is the time up to which every due time has become a run or a recorded skip.
    - `prepared_generations` lists the templates whose pre-deploy steps have succeeded.
    """

    namespace: str
    workload: str
    workload_uid: str
    runs: tuple[Run, ...] = ()
    schedule: str = ""
    schedule_error: str = ""
    handled_until_ms: int = 0
    next_due_ms: int = 0
    prepared_generations: tuple[int, ...] = ()
