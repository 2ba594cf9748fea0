"""Warn about unexpected effects of deploying a Compose project, such as data loss in a database without a volume."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping, Sequence

from cloudless.core import feature_gates
from cloudless.core.compose.convert.host_references import list_command_and_env_values
from cloudless.core.compose.convert.manifest_draft import ManifestDraft
from cloudless.core.volumes.database_server_identity import may_start_server

_DATABASE = re.compile(r"(.*/)?(postgres|postgis|mysql|mariadb|mongo|influxdb|couchdb|neo4j|cassandra)([:@].*)?")
"""Database images that declare a data volume, which Compose preserves across updates even if the file omits it."""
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
    if names := [service for service, draft in drafts.items() if _is_database_without_volume(draft, awaited)]:
        subject = "service {} has no volume, so its" if len(names) == 1 else "services {} have no volume, so their"
        yield f"{subject.format(', '.join(names))} data is lost on every update; add a named volume"
    if names := [name for name, draft in drafts.items() if draft.spec.get("internalOnly") and draft["ports"].value]:
        yield (
            f"the `ports` of service {', '.join(names)} are not published, because all of its networks are internal; "
            "add a network that is not internal to publish them"
        )
    if renamed := [f"{draft.name} to reach service {name}" for name, draft in drafts.items() if _is_renamed(draft)]:
        yield (
            f"other services must use the name {', '.join(renamed)}, because names with dots require "
            f"feature level {feature_gates.COMPOSE_NETWORK_FEATURES}"
        )
    if new_volume_paths:
        yield (
            f"the data of {', '.join(new_volume_paths)} will be stored in the cluster; your local copy will not "
            "receive what the services write, unless you use --bind-mounts on a node"
        )
    yield from _list_task_lookups(drafts)
    yield from _list_dropped_mounts(drafts)
    for key in unused_ignores:
        yield f"the option --ignore {key} does not match any setting in the project"


def _list_dropped_mounts(drafts: Mapping[str, ManifestDraft]) -> Iterator[str]:
    for service, draft in drafts.items():
        for field in ("secrets", "volumes"):
            if dropped := sorted(_collect_names(draft.replaced.get(field)) - _collect_names(draft.spec.get(field))):
                yield (
                    f"`x-cloudless.{field}` replaces all {field} of service {service}, so the service does not get "
                    f"{', '.join(dropped)}; add each one that it needs to that list"
                )


def _collect_names(items: object) -> set[str]:
    entries = items if isinstance(items, list) else []
    return {str(entry.get("name") if isinstance(entry, dict) else entry) for entry in entries}


def _is_database_without_volume(draft: ManifestDraft, awaited: Collection[str]) -> bool:
    has_volume = not all(mount.get("read_only") for mount in draft.service.value.get("volumes", ()))
    if has_volume or not _DATABASE.fullmatch(str(draft.spec["image"])):
        return False
    entrypoint, command = draft["entrypoint"].value or (), draft["command"].value or ()
    if may_start_server(entrypoint, command):
        return True
    program = (*entrypoint, *command)[0]
    is_job = draft.spec.get("schedule") or draft.name in awaited
    is_wrapper = program.endswith(".sh") and not is_job
    return is_wrapper or program in ("couchdb", "neo4j", "cassandra")


def _is_renamed(draft: ManifestDraft) -> bool:
    service = draft.service.key
    return "." in service and bool(draft.spec.get("discoverPorts")) and not _has_container_name(draft, service.lower())


def _has_container_name(draft: ManifestDraft, name: str) -> bool:
    names = draft.spec.get("networkNames")  # x-cloudless can set this field to any value.
    containers = names.get("containers") if isinstance(names, dict) else None
    return isinstance(containers, list) and name in containers


def _list_task_lookups(drafts: Mapping[str, ManifestDraft]) -> Iterator[str]:
    lookups = {
        service: _TASKS.findall(" ".join(list_command_and_env_values(draft))) for service, draft in drafts.items()
    }
    for name in sorted(drafts):
        if users := [service for service, names in lookups.items() if name in names]:
            yield (
                f"service {', '.join(users)} uses the DNS name `tasks.{name}`, which works only in Docker Swarm; use "
                f"`{name}` instead to connect to a single task"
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
