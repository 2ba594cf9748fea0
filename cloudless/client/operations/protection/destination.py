"""Plan and set up the notification destination of a project.

Every destination receives all problems of the cluster, so projects with the same URL share one destination.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass

from cloudless.client.operations.monitoring import notifications
from cloudless.client.operations.workloads.image_updates import set_image_notices
from cloudless.client.progress import report_step
from cloudless.client.transport.sync_client import Client
from cloudless.core.monitoring.notifications.destinations import check_destination
from cloudless.errors import CloudlessError, Unavailable

ADD, REPLACE, REUSE = "add", "replace", "reuse"
_TEST_PREFIX = "test-"
"""Marks the temporary destination that tests a replacement URL. An interrupted command can leave it behind."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DestinationPlan:
    """A reused destination replaces the project's own ones, which are `removed`. The `others` stay unchanged."""

    name: str
    action: str
    others: tuple[str, ...]
    removed: tuple[str, ...]
    inherits_image_notices: bool


def plan_destination(client: Client, project: str, url: str) -> DestinationPlan:
    name = f"protect-{project}"
    check_destination(name, url, heartbeat=False)
    existing = {other.name: other for other in notifications.list_destinations(client) if not other.heartbeat}
    own_names, action = (name, _TEST_PREFIX + name), REPLACE if name in existing else ADD
    matches = notifications.match_destinations(client, url)
    if reusable := [other for other in matches if not other.startswith(f"{_TEST_PREFIX}protect-")]:
        name, action = next((other for other in reusable if other != name), name), REUSE
    removed = tuple(other for other in own_names if action == REUSE and other in existing and other != name)
    return DestinationPlan(
        name=name,
        action=action,
        others=tuple(other for other in existing if other not in (name, *removed)),
        removed=removed,
        inherits_image_notices=any(existing[other].image_updates for other in removed),
    )


def set_up_destination(client: Client, plan: DestinationPlan, url: str) -> None:
    """Keep the URL only if it accepts a test message, so that a typo cannot replace a working URL."""
    with report_step("test notification"):
        if plan.action == ADD:
            _add_tested(client, plan.name, url)
        elif plan.action == REPLACE:
            _add_tested(client, _TEST_PREFIX + plan.name, url)
            notifications.delete_destination(client, _TEST_PREFIX + plan.name)
            notifications.set_destination(client, plan.name, url)
        else:
            notifications.send_test_notification(client, plan.name)
    if plan.inherits_image_notices:
        set_image_notices(client, plan.name, enabled=True)
    for name in plan.removed:
        notifications.delete_destination(client, name)


def _add_tested(client: Client, name: str, url: str) -> None:
    notifications.set_destination(client, name, url)
    try:
        notifications.send_test_notification(client, name)
    except BaseException as error:
        with suppress(CloudlessError):
            notifications.delete_destination(client, name)
        if isinstance(error, Unavailable):
            error.hint = "check the --notify URL and that the servers can reach it, and run the command again"
        raise
