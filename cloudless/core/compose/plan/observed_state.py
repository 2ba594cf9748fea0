"""The observed state of a Compose project, as plain values."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.compose.plan.project_workloads import ProjectWorkloads
from cloudless.core.model import RestartCondition, WorkloadRecord


@dataclass(frozen=True, slots=True, kw_only=True)
class ObservedWorkload:
    """A workload and the parts of its summary that planning needs.

    `state` is the name of a `WorkloadState`. `active` counts the tasks that have not terminated. `exited` counts the
    slots whose last task exited on its own. `prefetch_failures` counts the tasks whose node cannot fetch the new image.
    """

    record: WorkloadRecord
    state: str = "RUNNING"
    active: int = 0
    exited: int = 0
    prefetch_failures: int = 0
    has_failed_pre_deploy: bool = False

    @property
    def is_finished(self) -> bool:
        """Return whether all tasks have exited and none will be restarted."""
        return self.state in ("COMPLETED", "FAILED")

    @property
    def has_exited(self) -> bool:
        """Return whether the workload has a task that exited and will not be restarted."""
        never = self.record.spec.restart_policy.condition is RestartCondition.NEVER
        return self.is_finished or (never and self.exited > 0)


ObservedProject = ProjectWorkloads[ObservedWorkload]
