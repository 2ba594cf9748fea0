"""Warn about unexpected effects of deploying a Compose project, such as a service that is never restarted."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence

from cloudless.core.compose.convert.host_references import list_command_and_env_values
from cloudless.core.compose.convert.manifest_draft import ManifestDraft

_TASKS = re.compile(r"(?<![\w.])tasks\.([\w-]+)")


def list_warnings(
    drafts: Mapping[str, ManifestDraft], unused_ignores: Sequence[str], new_volume_paths: Sequence[str]
) -> Iterator[str]:
    """`new_volume_paths` has the writable local paths that get a volume for the first time."""
    awaited = {str(job.get("workload")) for draft in drafts.values() for job in _list_awaited_jobs(draft)}
    never_restarted = [
        service
        for service, draft in drafts.items()
        if draft.spec.get("restartPolicy") == {"policy": "NEVER"}
        and not draft.spec.get("schedule")
        and not (draft["restart"] or draft["deploy"]["restart_policy"] or draft.name in awaited)
    ]
    if never_restarted:
        yield (
            "these services will not restart after a crash or reboot (the Compose default): "
            f"{', '.join(never_restarted)}; set `restart: unless-stopped` to restart them automatically"
        )
    if names := [name for name, draft in drafts.items() if draft.spec.get("internalOnly") and draft["ports"].value]:
        yield (
            f"the `ports` of service {', '.join(names)} are not published, because all of its networks are internal; "
            "add a network that is not internal to publish them"
        )
    if renamed := [f"{draft.name} to reach service {name}" for name, draft in drafts.items() if _is_renamed(draft)]:
        yield f"other services must use the name {', '.join(renamed)}"
    if new_volume_paths:
        yield (
            f"the data of {', '.join(new_volume_paths)} will be stored in the cluster; your local copy will not "
            "receive what the services write, unless you use --bind-mounts on a node"
        )
    yield from _list_task_lookups(drafts)
    for key in unused_ignores:
        yield f"the option --ignore {key} does not match any setting in the project"


def _is_renamed(draft: ManifestDraft) -> bool:
    service = draft.service.key
    return "." in service and bool(draft.spec.get("discoverPorts")) and not _has_container_name(draft, service.lower())


def _has_container_name(draft: ManifestDraft, name: str) -> bool:
    names = draft.spec.get("networkNames")  # x-cloudless can set this field to any value.
    containers = names.get("containers") if isinstance(names, dict) else None
    return isinstance(containers, list) and name in containers


def _list_task_lookups(drafts: Mapping[str, ManifestDraft]) -> Iterator[str]:
    users: dict[str, list[str]] = {}
    for service, draft in drafts.items():
        for name in dict.fromkeys(_TASKS.findall(" ".join(list_command_and_env_values(draft)))):
            users.setdefault(name, []).append(service)
    for name in sorted(users.keys() & drafts.keys()):
        yield (
            f"service {', '.join(users[name])} uses the DNS name `tasks.{name}`, which works only in Docker Swarm; use "
            f"`{name}` instead to connect to a single container"
        )


def _list_awaited_jobs(draft: ManifestDraft) -> list[dict[str, str]]:
    """Return the dependencies that must run to completion before a service starts."""
    after = draft.spec.get("after")
    dependencies = after if isinstance(after, list) else []  # x-cloudless can set this field to any value.
    return [
        dependency
        for dependency in dependencies
        if isinstance(dependency, dict) and dependency.get("condition") == "COMPLETED"
    ]
