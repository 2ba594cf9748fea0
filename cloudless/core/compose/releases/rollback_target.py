"""Select the release that a rollback restores.

The default is the last healthy release before the newest one, without the releases that a rollback has reverted. If
none was healthy, it is the previous release. A second rollback in a row must name its target, so that a repeated
command cannot go further back by accident.
"""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.core.compose.releases.services import list_services
from cloudless.core.model import ComposeProjectRecord, ReleaseRecord, ReleaseStatus, ReleaseSummary
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import find_release
from cloudless.errors import Conflict, NotFound

_SELECT_HINT = "run `cloudless compose history` to list the releases, and select one (`--to RELEASE`)"


def select_target(view: View, project: ComposeProjectRecord, number: int) -> tuple[ReleaseSummary, ReleaseRecord]:
    """Return the release with the given number, or the default target if `number` is 0. Raises NotFound or Conflict."""
    number = number or _select_default(view, project)
    summary = next((release for release in project.releases if release.number == number), None)
    if summary is None:
        raise NotFound(f"project {project.namespace} has no release {number}", hint=_SELECT_HINT)
    if (release := find_release(view, project.namespace, number)) is None:
        raise Conflict(
            f"cannot restore release {number}, because its services were too large to store or cannot be decoded",
            hint="deploy the earlier Compose files with `cloudless compose up`",
        )
    return summary, release


def _select_default(view: View, project: ComposeProjectRecord) -> int:
    """Return the last healthy release before the newest release, or the previous release if none was healthy.

    A second rollback is rejected. It may be a retry or come from another user, who wants neither the release that was
    just reverted nor an even older release.
    """
    *earlier, newest = project.releases
    if not list_services(view, project.namespace):
        raise Conflict(
            f"cannot roll back, because project {project.namespace} has no deployed service",
            hint=f"to deploy the newest release again, select it (`--to {newest.number}`)",
        )
    if newest.restored_number:
        raise Conflict(
            f"the project has already been rolled back to release {newest.restored_number}", hint=_SELECT_HINT
        )
    if not (candidates := exclude_reverted(earlier)):
        raise NotFound(
            f"cannot roll back, because project {project.namespace} has no release before release {newest.number}",
            hint="change the Compose files and run `cloudless compose up`",
        )
    return next((release for release in candidates if release.status is ReleaseStatus.HEALTHY), candidates[0]).number


def exclude_reverted(releases: Sequence[ReleaseSummary]) -> list[ReleaseSummary]:
    """Return the releases that no rollback has reverted, newest first."""
    candidates: list[ReleaseSummary] = []
    for release in reversed(releases):
        if not candidates or not 0 < candidates[-1].restored_number < release.number:
            candidates.append(release)
    return candidates
