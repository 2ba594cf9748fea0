"""Stop an old task first if its node lacks the memory to run the replacement next to it.

::

    the leader creates the replacement with `TaskDesired.checks_memory` ─► the agent measures just before the start
    ─► it blocks the replacement and names the old task ─► the leader stops that task ─► the replacement starts

The agent decides (`agent.tasks.overlap_memory`), because its measurement is current and it sees all replacements on the
node. This also overrides an explicit surge, because an exhausted node would endanger the data of other services.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from cloudless.core.feature_gates import SAFE_DEFAULTS
from cloudless.core.model import TaskState
from cloudless.core.orchestration.task_inventory import Occupant
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.state.cluster_view import Task, View, feature_level_of
from cloudless.core.text.quantities import format_size
from cloudless.core.versions import has_reached

NO_MEMORY = "its node does not have enough memory for both the old and the new task"


def checks_memory(view: View) -> bool:
    """A leader of the previous release would never stop the old task for a blocked replacement."""
    return has_reached(feature_level_of(view), SAFE_DEFAULTS)


def list_memory_blockers(occupants: Sequence[Occupant]) -> list[Occupant]:
    """Return the outdated tasks whose memory a blocked new task is waiting for."""
    reports = (occupant.task.observed for occupant in occupants if not occupant.outdated)
    codes = (report.reason_code for report in reports if report is not None and report.state is TaskState.BACKOFF)
    awaited_ids = {ReasonCode.WAITING_FOR_MEMORY.find_subject(code) for code in codes}
    return [occupant for occupant in occupants if occupant.outdated and occupant.task.id in awaited_ids]


@dataclass(slots=True)
class MemoryForecast:
    """Predicts the decisions of the agents in a dry run.

    `spare_bytes` has the memory that second tasks may take on each node, and `task_bytes` has each task's memory use.
    """

    spare_bytes: dict[str, int] = field(default_factory=dict)
    task_bytes: Mapping[str, int] = field(default_factory=dict)

    def predict_shortage(self, old: Task, *, reserves: bool) -> str:
        """Return why a task would stop first, or "". With `reserves`, a replacement that fits counts from now on."""
        node_id, needed_bytes = old.desired.node_id, self.task_bytes.get(old.id, 0)
        if node_id not in self.spare_bytes:
            return ""
        if needed_bytes > self.spare_bytes[node_id]:
            needed, spare = format_size(needed_bytes), format_size(max(0, self.spare_bytes[node_id]))
            return f"{NO_MEMORY} (the old task uses {needed}, and node {node_id} can spare {spare})"
        if reserves:
            self.spare_bytes[node_id] -= needed_bytes
        return ""
