"""Write tasks to the journal, and track the writes that have failed."""

from __future__ import annotations

from loguru import logger

from cloudless.agent.state.journal import Journal
from cloudless.agent.tasks.telemetry import journal_span
from cloudless.core.tasks.state_machine_types import LocalTask


class JournalWriter:
    """`unsaved` contains the IDs of the tasks whose last write failed, and `fault` describes the error."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self.unsaved: set[str] = set()
        self.fault = ""

    async def save(self, task: LocalTask) -> bool:
        """Write a task, and return whether the write succeeded."""
        try:
            with journal_span(task):
                await self._journal.save(task)
        except OSError as error:
            fault = f"cannot write to the agent's journal: {error.strerror or error}"
            if fault != self.fault:
                logger.error("{}", fault)
            self.fault = fault
            self.unsaved.add(task.id)
            return False
        self._clear_failure(task.id)
        return True

    async def delete(self, task_id: str) -> None:
        """Delete a task's entry. Raises OSError."""
        await self._journal.delete(task_id)
        self._clear_failure(task_id)

    def _clear_failure(self, task_id: str) -> None:
        self.unsaved.discard(task_id)
        if self.fault and not self.unsaved:
            logger.info("the journal is writable again")
            self.fault = ""
