"""The setup that `test_task_starts` shares with other test modules."""

from __future__ import annotations

from cloudless.agent.state.journal import Journal
from cloudless.core.tasks.state_machine_types import LocalTask


class NoDisk(Journal):
    """Keeps nothing, and has no threads: they know no virtual time."""

    def __init__(self) -> None:
        return

    async def save(self, task: LocalTask) -> None:
        return
