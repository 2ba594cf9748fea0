"""Carry out the rollbacks with data. `core.compose.releases.restore_points.rollback_steps` makes the decisions."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial
from itertools import count

from cloudless.coordinator.standbys.context import StandbyContext
from cloudless.coordinator.standbys.retries import retry
from cloudless.coordinator.standbys.storage_interface import Disk
from cloudless.coordinator.state.job_runner import Job, describe_failure
from cloudless.coordinator.state.release_transactions import build_rollback
from cloudless.core.compose.releases.restore_points.rollback_steps import (
    RollbackFacts,
    abort_rollback,
    plan_rollback_step,
)
from cloudless.core.model import ComposeProjectRecord, DataRollback, DataRollbackPhase, RestorePoint
from cloudless.core.plan import Change
from cloudless.core.standbys.groups import VolumeGroup, split_by_disk
from cloudless.core.standbys.switch_records import abort_switch, build_directory_id, get_switch
from cloudless.core.state.releases import find_project, list_projects
from cloudless.core.state.restore_points import find_active_rollback
from cloudless.core.volumes.volume_lookup import find_volume
from cloudless.errors import UserError


@dataclass(slots=True)
class _Progress:
    """What this leader has seen of one phase. `check` asks the agents for the `changed_volumes`."""

    since_s: float
    check: Job | None = None
    changed_volumes: list[str] | None = None


class DataRollbackRunner:
    def __init__(self, context: StandbyContext) -> None:
        self._context = context
        self._progress: dict[tuple[str, DataRollbackPhase], _Progress] = {}

    @property
    def is_active(self) -> bool:
        return bool(self._progress)

    def reconcile(self, switches: Sequence[VolumeGroup]) -> list[Change | None]:
        """Return the changes to commit."""
        known, self._progress, changes = self._progress, {}, []
        for project in list_projects(self._context.view):
            request = project.data_rollback
            if request is not None and (request.is_active or request.phase is DataRollbackPhase.STARTING):
                key = request.order, request.phase
                self._progress[key] = known.get(key) or _Progress(self._context.clock.monotonic_s())
                changes.append(self._advance(project, request, self._progress[key]))
        return [*changes, *map(self._abort_orphan, switches)]

    def _advance(self, project: ComposeProjectRecord, request: DataRollback, progress: _Progress) -> Change | None:
        view, clock, namespace = self._context.view, self._context.clock, project.namespace
        if progress.check is not None and (error := describe_failure(progress.check)):
            return abort_rollback(view, project, f"it is unknown whether a large volume has changed: {error}")
        facts = RollbackFacts(
            now_ms=clock.wall_ms(),
            waited_s=clock.monotonic_s() - progress.since_s,
            changed_volumes=progress.changed_volumes,
        )
        uids = (build_directory_id(request.order, number) for number in count())
        step = plan_rollback_step(view, project, facts, partial(next, uids))
        if step.needs_check and progress.check is None:
            work = self._check_omitted(namespace, project.releases[-1].restore_point or RestorePoint(), progress)
            progress.check = self._context.jobs.start(f"checking the large volumes in {namespace}", work)
        if step.plan is None or step.change is None:
            return step.change
        try:
            return build_rollback(None, view, namespace, step.plan, lambda other: other == namespace, step.change)
        except UserError as error:
            return abort_rollback(view, project, error.message)

    async def _check_omitted(self, namespace: str, point: RestorePoint, progress: _Progress) -> None:
        context, changed = self._context, []
        for group in split_by_disk(
            filter(None, (find_volume(context.view, namespace, name) for name in point.omitted))
        ):
            call = partial(context.storage.list_snapshots, Disk(group.node_id, group.agent_id), group.ids)
            listed = await retry(context.clock, call)
            unchanged = {marker.volume_id for marker in listed if marker.id == point.snapshot_id and marker.is_current}
            changed += [record.name for record in group.records if record.id not in unchanged]
        progress.changed_volumes = changed

    def _abort_orphan(self, group: VolumeGroup) -> Change | None:
        """End a revert whose request no longer exists, as after the deletion of its project."""
        view, switch = self._context.view, get_switch(group.records[0])
        request = find_active_rollback(find_project(view, group.namespace))
        is_orphan = switch.with_release and (request is None or request.order != switch.order)
        return abort_switch(view, group, "the rollback was canceled") if is_orphan else None
