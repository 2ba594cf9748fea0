"""NotificationService handlers that silence a problem and end a silence."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.state_access import WriteDecision, serialize_request
from cloudless.coordinator.identity.caller import current_actor, may_see
from cloudless.core import keys
from cloudless.core.model import Silence, SilenceList
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.notifications.messages import format_time
from cloudless.core.monitoring.problem_groups.faults import key_of
from cloudless.core.monitoring.problem_groups.host_maintenance import MAINTENANCE_PREFIX, build_host_maintenance_silence
from cloudless.core.monitoring.problem_groups.silences import add_silence, build_silence, check_silence, read_silences
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state import View
from cloudless.errors import Denied, NotFound
from cloudless.rpc.v1 import notification_pb2 as pb

_FIND_ID = "run `cloudless status -o wide` to see the IDs of the current problems"


class SilenceHandlers:
    """Handle SilenceProblem and UnsilenceProblem."""

    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._problems = context.problems

    async def SilenceProblem(self, request: pb.SilenceProblemRequest, context: Any) -> pb.SilenceProblemResponse:
        _require_access(request.problem_id)
        check_silence(request.duration_s, request.reason)

        def decide(view: View) -> WriteDecision:
            now_ms = self._access.clock.wall_ms()
            until_ms = now_ms + request.duration_s * 1000
            silence = self._build_silence(view, request.problem_id)
            silence = replace(silence, until_ms=until_ms, reason=request.reason, created_by=current_actor())
            record = add_silence(read_silences(view, now_ms), silence)
            outcome = f"silenced until {format_time(until_ms)}: {request.reason}"
            return WriteDecision(self._build_change(record, silence, "ProblemSilenced", outcome), {"until": until_ms})

        written = await self._access.write(request.options, serialize_request(request), decide, context)
        return pb.SilenceProblemResponse(header=self._access.header(written.revision), until_ms=written.answer["until"])

    async def UnsilenceProblem(self, request: pb.UnsilenceProblemRequest, context: Any) -> pb.UnsilenceProblemResponse:
        _require_access(request.problem_id)

        def decide(view: View) -> WriteDecision:
            existing = read_silences(view, self._access.clock.wall_ms())
            ended = self._get_silence(existing, request.problem_id)
            record = replace(existing, silences=tuple(other for other in existing.silences if other is not ended))
            return WriteDecision(self._build_change(record, ended, "ProblemUnsilenced", "no longer silenced"), {})

        written = await self._access.write(request.options, serialize_request(request), decide, context)
        return pb.UnsilenceProblemResponse(header=self._access.header(written.revision))

    def _build_silence(self, view: View, problem_id: str) -> Silence:
        if problem_id.startswith(MAINTENANCE_PREFIX):
            host = problem_id.removeprefix(MAINTENANCE_PREFIX)
            if host not in view.nodes and host not in view.coordinators:
                raise NotFound(f"there is no node or running coordinator named {host!r:.300}")
            return build_host_maintenance_silence(host)
        problems = self._problems.list_visible()
        if (problem := _find_problem(problems, problem_id)) is None:
            raise NotFound(f"there is no problem with the ID {problem_id!r:.300}", hint=_FIND_ID)
        return build_silence(problem, problems)

    def _get_silence(self, existing: SilenceList, problem_id: str) -> Silence:
        """The problem may have ended or changed its kind since it was silenced."""
        problem = _find_problem(self._problems.list_visible(), problem_id)
        for silence in existing.silences:
            if silence.problem_id == problem_id or (problem is not None and silence.fault == key_of(problem)):
                return silence
        if problem is not None and problem.silenced_until_ms:
            ids = (other.problem_id for other in existing.silences if other.until_ms == problem.silenced_until_ms)
            cause = next((other for other in ids if other.startswith(MAINTENANCE_PREFIX)), problem.group)
            hint = f"run `cloudless problem unsilence {cause}`"
            raise NotFound(f"{problem_id} is silenced only together with its cause", hint=hint)
        raise NotFound(f"the problem {problem_id!r:.300} is not silenced", hint=_FIND_ID)

    def _build_change(self, record: SilenceList, silence: Silence, event_kind: str, outcome: str) -> Change:
        subject = f"namespace/{silence.namespace}" if silence.namespace else "cluster"
        event = self._access.event(event_kind, subject, f"{silence.problem_id} is {outcome}")
        return Change(
            puts=(PutRecord(keys.SILENCES, record), event),
            preconditions=(Precondition(keys.SILENCES, self._access.replica.machine.mod_revision(keys.SILENCES)),),
            reason=f"change the silence of {silence.problem_id}",
        )


def _find_problem(problems: list[ClusterProblem], problem_id: str) -> ClusterProblem | None:
    return next((problem for problem in problems if problem.id == problem_id), None)


def _require_access(problem_id: str) -> None:
    """Check only the ID, so that the error does not reveal whether the problem exists."""
    parts = problem_id.split("/", 2)
    if not may_see(parts[1] if len(parts) == 3 else ""):
        raise Denied(
            "you may silence and unsilence only the problems of your own namespaces",
            hint="ask an operator who is not restricted to namespaces",
        )
