"""Add the forecast, the cause and the large containers to the condition of each disk that is filling up."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from cloudless.agent.state.disk_space import DiskMonitor
from cloudless.agent.tasks.container_files import ContainerFiles
from cloudless.agent.usage_history.disk_growth import GrowthMonitor
from cloudless.agent.usage_history.disk_survey import DiskSurveyor
from cloudless.core.model.node_condition import DiskDiagnosis
from cloudless.core.monitoring.disk_usage.measurements import Measurement
from cloudless.ports import Clock

POLL_PERIOD_S = 1.0
SURVEY_PAUSE_FACTOR, SURVEY_PAUSE_MIN_S = 10, 10.0
"""The pause after a survey is a multiple of its duration."""
SURVEY_AGE_MAX_S = 6 * 3600.0
SURVEY_CHANGE_SHARE = 0.02
"""A survey is outdated once the free space has changed by this share of the disk."""


class _Survey(NamedTuple):
    largest: Measurement | None
    free_bytes: int
    at_s: float


@dataclass(slots=True)
class DiskDiagnoser:
    """The cause is the item that has grown. If none is known, it is the largest item."""

    disks: DiskMonitor
    growth: GrowthMonitor
    surveyor: DiskSurveyor
    containers: ContainerFiles
    clock: Clock
    _surveys: dict[Path, _Survey] = field(default_factory=dict)

    async def run(self) -> None:
        async with asyncio.TaskGroup() as loops:
            loops.create_task(self.growth.run())
            loops.create_task(self.containers.run())
            loops.create_task(self._survey_periodically())
            loops.create_task(self._report_periodically())

    async def _report_periodically(self) -> None:
        while True:
            self.growth.forget_deleted()
            horizons = self.growth.list_horizons()
            paths = (*horizons, *self.disks.list_low_paths())
            self.disks.set_findings(horizons, {path: self._diagnose(path) for path in paths})
            await self.clock.sleep(POLL_PERIOD_S)

    def _diagnose(self, path: Path) -> DiskDiagnosis:
        survey, cause = self._surveys.get(path), self.growth.causes.get(path)
        largest = survey.largest if survey is not None and survey.largest else Measurement("", "", 0)
        kind, subject = cause.item if cause else (largest.kind, largest.subject)
        return DiskDiagnosis(
            kind=kind,
            subject=subject,
            size_bytes=cause.size_bytes if cause else largest.size_bytes,
            growth_bytes_per_s=cause.bytes_per_s if cause else 0,
            container_bytes=self.containers.list_large(),
        )

    async def _survey_periodically(self) -> None:
        while True:
            paths = [path for path in self.disks.list_low_paths() if path not in self.growth.causes]
            self._surveys = {path: survey for path, survey in self._surveys.items() if path in paths}
            for path in filter(self._needs_survey, paths):
                free_bytes, started_s = self.disks.spaces[path].root_free_bytes, self.clock.monotonic_s()
                self._surveys[path] = _Survey(await self.surveyor.find_largest(path), free_bytes, started_s)
                duration_s = self.clock.monotonic_s() - started_s
                await self.clock.sleep(max(SURVEY_PAUSE_MIN_S, SURVEY_PAUSE_FACTOR * duration_s))
            await self.clock.sleep(POLL_PERIOD_S)

    def _needs_survey(self, path: Path) -> bool:
        survey, space = self._surveys.get(path), self.disks.spaces[path]
        if survey is None or self.clock.monotonic_s() - survey.at_s > SURVEY_AGE_MAX_S:
            return True
        return abs(space.root_free_bytes - survey.free_bytes) > SURVEY_CHANGE_SHARE * space.total_bytes
