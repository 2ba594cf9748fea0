"""Report the edits after which data would no longer be mounted, each with a way to keep using the data.

Nothing is reported for a directory without files, a mounted file that no task has changed, or a switch to a volume that
was imported, cloned or restored and never mounted. A volume that cannot be checked counts as having files.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from cloudless.core.compose.convert.local_paths import is_within
from cloudless.core.compose.names import to_object_name
from cloudless.core.compose.plan.project_workloads import mounts_volume
from cloudless.core.compose.safeguards.data_locations import Location, Storage, StorageKind
from cloudless.core.compose.safeguards.facts import SafeguardFacts
from cloudless.core.compose.safeguards.mount_changes import (
    HiddenLocation,
    list_hidden_locations,
    list_unmounted_storages,
)
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.model import Volume
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.text.folder_names import describe_volume_name, find_folder_path


def list_searched_locations(facts: SafeguardFacts) -> list[Location]:
    """Return the locations in volumes for which `has_files` can avoid an unnecessary question."""
    locations = [hidden.old for hidden in list_hidden_locations(facts)]
    locations += (Location(storage, ".") for _, storage in list_unmounted_storages(facts))
    return [location for location in dict.fromkeys(locations) if location.storage.kind is StorageKind.VOLUME]


def find_shadowed_folders(facts: SafeguardFacts) -> Iterator[Risk]:
    """Detect the removal of a folder inside another folder, whose outdated files the service would see instead."""
    for service, manifest in facts.manifests.items():
        before = facts.observed.services.get(service)
        mounts = {mount.get("mountPath", ""): mount for mount in manifest["spec"].get("volumes", ())}
        for old in before.record.spec.volumes if before else ():
            parents = [path for path in mounts if is_within(old.mount_path, path)]
            if not (old.claim and old.folder and parents) or old.mount_path in mounts:
                continue
            outer = mounts[max(parents, key=len)]
            location = Location(Storage(StorageKind.VOLUME, old.claim), old.sub_path or ".")
            if outer.get("folder") in (None, old.folder) or not facts.has_files.get(location, True):
                continue
            problem = (
                f"service {service} would see the files of {describe_volume_name(outer['folder'])} at "
                f"{old.mount_path} instead of the data in {location.storage}"
            )
            remedy = "to keep using the data, restore the mount"
            if outer.get("claim") and not outer.get("readOnly") and (command := _format_merge(facts, service, old)):
                remedy += f", or first copy it with `{command}`, and then accept the change"
            volumes = ((facts.observed.namespace, old.claim),)
            yield Risk(RiskKind.DETACHED_DATA, escape_controls(problem), escape_controls(remedy), volumes)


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
    if hidden.is_stale_copy and hidden.new is not None:
        return f"service {service} would start with {hidden.new.storage}, which may lack the latest writes to {storage}"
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
    if command := _format_copy(facts, hidden):
        stop = _format_stop(facts, hidden.old.storage.name)
        action = "copy it again" if hidden.is_stale_copy else "first copy it"
        return f"to keep using the data, {revert}, or {action} with `{stop}{command}`"
    if hidden.new is not None and hidden.new.storage.name in facts.volumes.volumes:
        return (
            f"it would get the earlier data in {hidden.new.storage} instead. To keep using the current data, "
            f"{revert}, or mount a path or volume that the project has never used"
        )
    return f"to keep using the data, {revert}"


def _format_stop(facts: SafeguardFacts, volume: str) -> str:
    """Return the start of a command line that stops all writers, whose later writes the copy would lack."""
    writers = [service for service, workload in facts.observed.services.items() if mounts_volume(workload, volume)]
    return f"cloudless compose {_format_selection(facts)} stop {shlex.join(writers)} && " if writers else ""


def _format_selection(facts: SafeguardFacts) -> str:
    project, namespace = facts.desired.project.name, facts.observed.namespace
    return f"-p {project}" if to_object_name(project) == namespace else f"-p {project} -n {namespace}"


def _format_merge(facts: SafeguardFacts, service: str, old: Volume) -> str:
    """Return the command that copies a nested directory into the outer mount, or "" for any other mount."""
    source = find_folder_path(old.folder)
    if not source or old.sub_path:
        return ""
    options = ("--no-deps", "-u", "0", "-v", f"{source}:/nested", "--entrypoint", "cp")
    arguments = shlex.join((*options, service, "-a", "/nested/.", old.mount_path))
    return f"{_format_stop(facts, old.claim)}cloudless compose {_format_selection(facts)} run {arguments}"


def _format_copy(facts: SafeguardFacts, hidden: HiddenLocation) -> str:
    """Return the command that creates the new volume from the old directory, or "" if an import cannot do that."""
    old, new, namespace = hidden.old, hidden.new, facts.observed.namespace
    if new is None or new.path != ".":
        return ""
    if new.storage.name in facts.volumes.volumes and not hidden.is_stale_copy:
        return ""
    if {old.storage.kind, new.storage.kind} != {StorageKind.VOLUME}:
        return ""
    subpath = "" if old.path == "." else f" --subpath {shlex.quote(old.path)}"
    export = f"cloudless volume export {namespace}/{old.storage.name} -f -"
    delete = f"cloudless volume delete {namespace}/{new.storage.name} && " if hidden.is_stale_copy else ""
    node_id = facts.volumes.node_ids.get(old.storage.name)  # The service's other volumes are there too.
    node = f" --node {node_id}" if node_id else ""
    return f"{delete}{export} | cloudless volume import {namespace}/{new.storage.name} -f -{subpath}{node}"
