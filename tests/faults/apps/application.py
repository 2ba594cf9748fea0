"""An application as its user sees it: a place to write records and to read them back."""

from __future__ import annotations

import itertools
from abc import ABC, abstractmethod
from collections.abc import Callable
from typing import TYPE_CHECKING, TypeVar

from tests.waiting import wait_until

if TYPE_CHECKING:
    from tests.faults.apps.project import Project

RECOVERY_TIMEOUT_S = 300
_RETRY_S = 2
_Result = TypeVar("_Result")


def retry(action: Callable[[], _Result]) -> _Result:
    """Repeat an action until it raises no error. After the timeout, raise its last error."""
    results, errors = [], []

    def attempt() -> bool:
        try:
            results.append(action())
        except Exception as error:
            errors.append(error)
        return bool(results)

    try:
        wait_until(attempt, _RETRY_S, RECOVERY_TIMEOUT_S)
    except TimeoutError:
        raise errors[-1] from None
    return results[0]


class Application(ABC):
    is_released_under_load = False

    def __init__(self, project: Project) -> None:
        self.project = project
        self.required: set[str] = set()
        """The records that must survive."""
        self.reverted: set[str] = set()
        """The records that a restore must have removed."""
        self.unflushed: set[str] = set()
        """The records that were written just before a power cut. They may be lost, but must not damage others."""
        self._numbers = itertools.count(1)

    def install(self) -> None:
        """Follow the instructions in the example's Compose file."""
        self.project.run("up")

    @abstractmethod
    def write(self, record: str) -> None: ...

    @abstractmethod
    def read(self) -> set[str]:
        """Return the records that are complete, with their attachments."""

    def read_stored(self) -> set[str]:
        """Return the records that have everything that `write` has acknowledged. Background jobs may be unfinished."""
        return self.read()

    def repair(self) -> None:  # noqa: B027
        """Apply the manual's repair for a file that the power cut of the only host has damaged."""

    def add_record(self) -> str:
        """Write a new record, and wait until it can be read."""
        record = retry(self._write_next)
        retry(lambda: self._require_record(record))
        return record

    def add_record_once(self) -> None:
        """Write a new record without a retry. It must survive from now on."""
        self.required.add(self._write_next())

    def verify(self) -> None:
        """Wait until the application responds. It must then have the right records, and accept another."""
        found = retry(self.read)
        assert self.required <= found, f"records are missing: {sorted(self.required - found)}"
        assert not self.reverted & found, f"records were not reverted: {sorted(self.reverted & found)}"
        self.required.add(self.add_record())

    def _write_next(self) -> str:
        record = f"record{next(self._numbers)}"  # A failed attempt may have used its name.
        self.write(record)
        return record

    def _require_record(self, record: str) -> None:
        assert record in self.read(), f"{record} was accepted, but cannot be read"
