"""Merge the deliveries that a coordinator could not store yet into the stored delivery state."""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.model import NotificationStatus


def merge_status(base: NotificationStatus, local: NotificationStatus, stored: NotificationStatus) -> NotificationStatus:
    """Apply the changes from `base` to `local` to `stored`. Changes that `stored` already contains have no effect."""
    if local in (base, stored):
        return stored
    if stored == base:
        return local
    removed = {problem.key for problem in base.problems} - {problem.key for problem in local.problems}
    problems = {problem.key: problem for problem in stored.problems if problem.key not in removed}
    problems |= {problem.key: problem for problem in local.problems if problem not in base.problems}
    latest = max(stored, local, key=lambda status: max(status.last_sent_at_ms, status.failing_since_ms))
    checked = stored if local.images_checked_at_ms == base.images_checked_at_ms else local
    return replace(
        latest,
        problems=tuple(problems.values()),
        pending_events=_merge_items(base.pending_events, local.pending_events, stored.pending_events),
        event_ids=_merge_items(base.event_ids, local.event_ids, stored.event_ids),
        images=checked.images,
        images_checked_at_ms=checked.images_checked_at_ms,
    )


def _merge_items(base: tuple[str, ...], local: tuple[str, ...], stored: tuple[str, ...]) -> tuple[str, ...]:
    removed = set(base) - (set(local) & set(stored))
    return tuple(item for item in dict.fromkeys((*stored, *local)) if item not in removed)
