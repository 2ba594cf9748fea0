"""Report the edits after which data would no longer be mounted, each with a way to keep using the data."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from cloudless.core.compose.safeguards.data_locations import Location, StorageKind
from cloudless.core.compose.safeguards.facts import SafeguardFacts
from cloudless.core.compose.safeguards.mount_changes import (
    HiddenLocation,
    list_hidden_locations,
    list_unmounted_storages,
)
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.text.control_characters import escape_controls


def list_searched_locations(facts: SafeguardFacts) -> list[Location]:
    """Return the locations in volumes for which `has_files` can avoid an unnecessary question."""
    locations = [hidden.old for hidden in list_hidden_locations(facts)]
    locations += (Location(storage, ".") for _, storage in list_unmounted_storages(facts))
    return [location for location in dict.fromkeys(locations) if location.storage.kind is StorageKind.VOLUME]


def find_changed_mounts(facts: SafeguardFacts) -> Iterator[Risk]:
    """The database check has the better description of a database, and the better remedy if its mount has moved."""
    databases = {found.volume: found.risk for found in facts.database_risks}
    for hidden in list_hidden_locations(facts):
        name = hidden.old.storage.name
        database = databases.get(name)
        if name in facts.convertible_volumes or not facts.has_files.get(hidden.old, not hidden.is_guess):
            continue
        if database is not None and (database.kind is RiskKind.DATABASE_VERSION or hidden.moved_to):
            continue
        problem = database.problem if database is not None else _describe_problem(hidden)
        remedy = _suggest_remedy(facts, hidden)
        volumes = ((facts.observed.namespace, name),)
        yield Risk(RiskKind.EMPTY_VOLUME, escape_controls(problem), escape_controls(remedy), volumes)


def find_removed_services(facts: SafeguardFacts) -> Iterator[Risk]:
    for workload, storage in list_unmounted_storages(facts):
        if facts.has_files.get(Location(storage, "."), True):
            yield Risk(
                RiskKind.EMPTY_VOLUME,
                f"service {workload} would be removed, and no other service would mount the data in {storage}",
                "the volume is kept, and the service gets it again if you add the service back",
                ((facts.observed.namespace, storage.name),),
            )


def _describe_problem(hidden: HiddenLocation) -> str:
    service, storage = hidden.service, hidden.old.storage
    if not hidden.path:
        return (
            f"service {service} would start without the data in the VOLUME paths of service "
            f"{hidden.previous_service}, which is in {storage}"
        )
    if hidden.moved_to:
        return f"service {service} would have the data of {storage} at {hidden.moved_to} instead of {hidden.path}"
    return f"service {service} would start without the data at {hidden.path}, which is in {storage}"


def _suggest_remedy(facts: SafeguardFacts, hidden: HiddenLocation) -> str:
    if hidden.moved_to:
        return f"to keep using the data, restore the mount's target, or configure the service for {hidden.moved_to}"
    revert = "revert your change" if hidden.previous_service == hidden.service else "restore the service's name"
    is_deployed = hidden.previous_service in facts.observed.services
    if command := _format_copy(facts, hidden):
        stop = f"cloudless compose stop {shlex.quote(hidden.previous_service)} && " if is_deployed else ""
        return f"to keep using the data, {revert}, or first copy it with `{stop}{command}`"
    if hidden.new is not None and is_deployed and hidden.path:
        source = shlex.quote(f"{hidden.previous_service}:{hidden.path}")
        return f"to keep using the data, {revert}, or first get it with `cloudless compose cp {source} DESTINATION`"
    return f"to keep using the data, {revert}"


def _format_copy(facts: SafeguardFacts, hidden: HiddenLocation) -> str:
    """Return the command that creates the new volume from the old directory, or "" if an import cannot do that."""
    old, new, namespace = hidden.old, hidden.new, facts.observed.namespace
    if new is None or new.path != "." or new.storage.name in facts.volumes.volumes:
        return ""
    if {old.storage.kind, new.storage.kind} != {StorageKind.VOLUME}:
        return ""
    subpath = "" if old.path == "." else f" --subpath {shlex.quote(old.path)}"
    export = f"cloudless volume export {namespace}/{old.storage.name} -f -"
    return f"{export} | cloudless volume import {namespace}/{new.storage.name} -f -{subpath}"
