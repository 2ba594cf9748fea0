"""Run the steps of a row, and record their outcomes. A failed application skips the later steps."""

from __future__ import annotations

import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from tests.faults.apps.application import Application
from tests.faults.apps.report import PASSED, Outcomes


class Progress:
    def __init__(self, applications: list[Application]) -> None:
        self.remaining = list(applications)
        self.outcomes: Outcomes = {application.project.name: {} for application in applications}
        self._step = ""

    def run_step(self, name: str, incident: Callable[[], None]) -> None:
        self._step = name
        with self._recording_failure(*self.remaining):
            incident()
        self.for_each(Application.verify)
        for application in self.remaining:
            self.outcomes[application.project.name][name] = PASSED

    def for_each(self, action: Callable[[Application], object]) -> None:
        def run(application: Application) -> None:
            with self._recording_failure(application):
                action(application)

        with ThreadPoolExecutor(len(self.outcomes)) as pool:
            list(pool.map(run, list(self.remaining)))

    @contextmanager
    def _recording_failure(self, *applications: Application) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            traceback.print_exc()
            for application in set(applications).intersection(self.remaining):
                self.outcomes[application.project.name][self._step] = f"{type(error).__name__}: {error}"
                self.remaining.remove(application)
