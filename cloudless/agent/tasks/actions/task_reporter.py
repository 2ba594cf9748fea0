"""Build the status report of a task, and queue it for the coordinators."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from cloudless.agent.tasks.access_tracker import AccessTracker
from cloudless.agent.tasks.gpu_allocator import GpuAllocator
from cloudless.agent.tasks.home_pages import BaselineProber
from cloudless.agent.tasks.images.prefetcher import ImagePrefetcher
from cloudless.agent.tasks.lifecycle_hooks import FenceHooks
from cloudless.agent.tasks.mount_sources import TaskMounts
from cloudless.agent.tasks.progress_watch import ProgressWatch
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.core.tasks.state_machine import observe
from cloudless.core.tasks.state_machine_types import (
    LocalTask,
)
from cloudless.settings import AgentSettings


@dataclass(frozen=True, slots=True)
class TaskReporter:
    """Reports a task's state together with the details that the state machine does not track."""

    settings: AgentSettings
    reports: ReportBuffer
    mounts: TaskMounts | None
    gpus: GpuAllocator
    prefetcher: ImagePrefetcher
    baselines: BaselineProber
    progress: ProgressWatch
    accesses: AccessTracker
    get_fences: Callable[[], FenceHooks]

    def report(self, task: LocalTask) -> None:
        host = self.settings.advertise_address.rpartition(":")[0]
        report = observe(task, node_id=self.settings.node_id, host=host)
        report = replace(report, access_mark=self.accesses.get_mark(task.id))
        report = replace(report, progress=self.progress.find(task))
        if self.mounts is not None:
            report = self.mounts.annotate(report)
        if fence := self.get_fences().find_acknowledged(task.id):
            report = replace(report, fence=fence)
        if baseline := self.baselines.find_result(task.id):
            report = replace(report, baseline=baseline)
        self.reports.put(
            replace(report, gpus=self.gpus.get_allocated(task), prefetch=self.prefetcher.find_status(task.id))
        )
