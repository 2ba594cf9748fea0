"""What no line of a project says, and a person should know before it runs."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence

from cloudless.core.compose.convert.draft import Draft
from cloudless.core.compose.convert.names import list_words

_DATABASE = re.compile(r"(.*/)?(postgres|postgis|mysql|mariadb|mongo|influxdb|couchdb|neo4j|cassandra)([:@].*)?")
"""Images that declare a volume for their data, which Compose keeps over an update though the file names none."""
_TASKS = re.compile(r"(?<![\w.])tasks\.([\w-]+)")


def list_warnings(drafts: Mapping[str, Draft], unused_ignores: Sequence[str]) -> Iterator[str]:
    awaited = {str(one.get("workload")) for draft in drafts.values() for one in _list_awaited(draft)}
    once = [
        service
        for service, draft in drafts.items()
        if draft.spec.get("restartPolicy") == {"policy": "NEVER"}
        and not (draft["restart"] or draft["deploy"]["restart_policy"] or draft.name in awaited)
    ]
    if once:
        yield (
            f"{', '.join(once)}: not started again after a crash or a reboot, as in Compose; "
            "`restart: unless-stopped` changes that"
        )
    for service, draft in drafts.items():
        volumes = draft.service.value.get("volumes", ())
        if _DATABASE.fullmatch(str(draft.spec["image"])) and all(one.get("read_only") for one in volumes):
            yield f"{service}: has no volume, so its data go with each update; give it a named one"
        if "." in service:
            yield f"{service}: others have to call it {draft.name}, since names in the cluster have no dots"
    if copied := [service for service, draft in drafts.items() if _writes_to_folder(draft)]:
        yield (
            f"{', '.join(copied)}: mounted local files are copies; "
            "changes here arrive with the next `up`, and nothing that is written there comes back"
        )
    yield from _list_task_lookups(drafts)
    for key in unused_ignores:
        yield f"--ignore {key} matches nothing in the project"


def _writes_to_folder(draft: Draft) -> bool:
    volumes = draft.spec.get("volumes")
    mounts = [one for one in volumes if isinstance(one, dict)] if isinstance(volumes, list) else []
    return any(one.get("folder") and not one.get("readOnly") for one in mounts)


def _list_task_lookups(drafts: Mapping[str, Draft]) -> Iterator[str]:
    for service, draft in drafts.items():
        for name in sorted({name for word in list_words(draft) for name in _TASKS.findall(word)} & drafts.keys()):
            yield f"{service}: names tasks.{name}, which only Swarm has; {name} leads to one of its tasks"


def _list_awaited(draft: Draft) -> list[dict[str, str]]:
    """Return the jobs that a service waits for."""
    after = draft.spec.get("after")
    listed = after if isinstance(after, list) else []  # x-cloudless may have put anything there
    return [one for one in listed if isinstance(one, dict) and one.get("condition") == "COMPLETED"]
