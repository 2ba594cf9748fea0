"""RunService handlers, which request and list the runs of a workload."""

from __future__ import annotations

from typing import Any

from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.state_access import WriteDecision, serialize_request, with_puts
from cloudless.coordinator.api.workloads import find_workload
from cloudless.coordinator.identity.caller import is_viewer, require_allowed
from cloudless.core.compose.hand_back.phases import require_not_handed_back
from cloudless.core.compose_labels import PROJECT_LABEL
from cloudless.core.identity.privileges import authorize_run_arguments
from cloudless.core.manifest.redaction.credential_redaction import redact_command
from cloudless.core.model import TaskState
from cloudless.core.model.run import Run
from cloudless.core.orchestration.runs.manual_runs import plan_manual_run
from cloudless.core.orchestration.runs.status import is_automation_paused, read_history
from cloudless.core.orchestration.status_summary import UNKNOWN, task_display_state
from cloudless.core.state import View
from cloudless.rpc.v1 import run_pb2 as pb


class RunHandlers:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access

    async def StartRun(self, request: pb.StartRunRequest, context: Any) -> pb.StartRunResponse:
        def decide(view: View) -> WriteDecision:
            workload = find_workload(view, request.namespace, request.name)
            record = workload.record
            if PROJECT_LABEL in record.labels:
                require_not_handed_back(view, record.namespace)
            if request.args:
                require_allowed(lambda caller: authorize_run_arguments(view, caller, record))
            number, change = plan_manual_run(view, workload, tuple(request.args), self._access.clock.wall_ms())
            event = self._access.event(
                "RunRequested", f"workload/{record.namespace}/{record.name}", f"run {number} requested"
            )
            return WriteDecision(with_puts(change, event), {"number": number})

        written = await self._access.write(request.options, serialize_request(request), decide, context)
        return pb.StartRunResponse(header=self._access.header(written.revision), number=written.answer["number"])

    async def ListRuns(self, request: pb.ListRunsRequest, context: Any) -> pb.ListRunsResponse:
        view = await self._access.read_view(request.read, context)
        history = read_history(view, find_workload(view, request.namespace, request.name).record)
        return pb.ListRunsResponse(
            header=self._access.header(),
            runs=[_to_status(view, run) for run in history.runs],
            next_due_ms=0 if is_automation_paused(view) else history.next_due_ms,
        )


def _to_status(view: View, run: Run) -> pb.RunStatus:
    status = pb.RunStatus(
        number=run.number,
        trigger=run.trigger.value,
        state=run.state.value,
        message=run.message,
        created_at_ms=run.created_at_ms,
        due_ms=run.due_ms,
        skipped_from_ms=run.skipped_from_ms,
        args=redact_command(run.args) if is_viewer() else run.args,
        step=run.step,
        task_id=run.task_id,
        node_id=run.node_id,
        started_at_ms=run.started_at_ms,
        finished_at_ms=run.finished_at_ms,
        exit_code=run.exit_code,
    )
    if (task := view.tasks.get(run.task_id)) is None:
        return status
    status.started_at_ms = task.observed.started_at_ms if task.observed else 0
    if run.active and task_display_state(view, task) == UNKNOWN:
        status.state, status.message = UNKNOWN, f"node {run.node_id} or its Docker engine is unavailable"
    elif run.active and task.observed is not None and task.state is not TaskState.RUNNING:
        status.message = task.observed.message
    return status
