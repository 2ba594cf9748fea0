"""Decide whether a defect of a home page with status 200 is an outage. A defect that the page always had is not."""

from __future__ import annotations

from cloudless.core.model.network.service_fault import EMPTY_PAGE, INCOMPLETE_PAGE, MISSING_ASSET, UNDECODABLE_PAGE
from cloudless.core.network.route_health.traffic import ABANDONED, SUCCESSES, Responses

PAGE_DEFECTS = frozenset({EMPTY_PAGE, INCOMPLETE_PAGE, MISSING_ASSET, UNDECODABLE_PAGE})


class PageDefects:
    def __init__(self) -> None:
        self._unexpected: set[str] = set()
        self._are_assets_failing = False

    def restore(self, defect: str) -> None:
        self._unexpected.add(defect)
        self._are_assets_failing = defect == MISSING_ASSET

    def record_task_change(self) -> None:
        """A release may deliberately have an empty home page."""
        self._unexpected.discard(EMPTY_PAGE)

    def record_responses(self, responses: Responses) -> None:
        statuses = [status for page, status in responses if not page and status not in ABANDONED]
        self._are_assets_failing |= any(status not in SUCCESSES for status in statuses)

    def record_probes(self, defects: list[str]) -> None:
        """Record the defect of each task's page, which is "" for an intact page."""
        if "" in defects:
            self._unexpected |= PAGE_DEFECTS
        elif MISSING_ASSET in defects:
            self._unexpected |= PAGE_DEFECTS - {MISSING_ASSET}
        if MISSING_ASSET not in defects:
            self._are_assets_failing = False

    def is_outage(self, defect: str) -> bool:
        """A cache or another route can serve the assets, so a visitor's request for an asset must also have failed."""
        return defect in self._unexpected and (defect != MISSING_ASSET or self._are_assets_failing)
