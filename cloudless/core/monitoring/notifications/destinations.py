"""Look up and validate notification destinations."""

from __future__ import annotations

import re

from cloudless.core.model import NotificationDestination, NotificationStatus
from cloudless.core.name_patterns import PLAIN_NAME, PLAIN_NAME_DESCRIPTION
from cloudless.core.state.cluster_view import View, find_record, list_records
from cloudless.errors import FieldViolation, InvalidSpec, NotFound

DESTINATIONS_MAX = 10
URL_LENGTH_MAX = 4096


def find_destination(view: View, name: str) -> NotificationDestination | None:
    return find_record(view, NotificationDestination, name)


def get_destination(view: View, name: str) -> NotificationDestination:
    if (destination := find_destination(view, name)) is None:
        shown = f" {name}" if PLAIN_NAME.fullmatch(name) else ""  # an invalid name may be a secret URL
        raise NotFound(
            f"the notification destination{shown} does not exist",
            hint="run `cloudless notify list` to see the available names",
        )
    return destination


def list_destinations(view: View) -> list[NotificationDestination]:
    return list_records(view, NotificationDestination)


def status_of(view: View, name: str) -> NotificationStatus:
    return find_record(view, NotificationStatus, name) or NotificationStatus()


def is_paused(view: View, destination: NotificationDestination) -> bool:
    """A drill sends nothing. A recovered cluster sends heartbeats only after it has been resumed.

    Earlier heartbeats would report an unfinished recovery as healthy, and hide an outage of the original cluster.
    """
    cluster = view.cluster
    return cluster is not None and (cluster.drill or (cluster.automation_paused and destination.heartbeat))


def check_destination(name: str, url: str, *, heartbeat: bool) -> None:
    """Raise InvalidSpec if the name or the general form of the URL is invalid. The error quotes neither value."""
    problems = []
    if not PLAIN_NAME.fullmatch(name):
        problems.append(FieldViolation("name", f"must be {PLAIN_NAME_DESCRIPTION}"))
    if len(url) > URL_LENGTH_MAX or not url.isprintable():
        problems.append(FieldViolation("url", f"must be one line of at most {URL_LENGTH_MAX} characters"))
    elif heartbeat and not re.fullmatch(r"https?://[^/?#\s]\S*", url):
        problems.append(FieldViolation("url", "must be an http:// or https:// URL for a heartbeat"))
    elif not re.match(r"[A-Za-z0-9]+://", url):
        problems.append(
            FieldViolation("url", "must be an Apprise URL, such as ntfys://HOST/TOPIC or jsons://HOST/PATH")
        )
    if problems:
        raise InvalidSpec(problems)
