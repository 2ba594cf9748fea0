"""`compose down`: remove a project's workloads, and only if asked its volumes.

As in Compose, `-v` does not delete what was written to a mounted folder. Here that is in a volume, too.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

import click

from cloudless.cli.client.methods import DELETE_VOLUME
from cloudless.cli.client.sync_client import Client
from cloudless.cli.compose.choice import Choice
from cloudless.cli.compose.converted import convert
from cloudless.cli.compose.deployed import Deployed, list_volumes, mounts, observe_project, service_of
from cloudless.cli.compose.facts import observe_files
from cloudless.cli.compose.orders import remove_workloads
from cloudless.cli.operations import left_volumes
from cloudless.core.compose.names import name_object
from cloudless.core.compose.project import Project
from cloudless.core.volumes.names import parse_name
from cloudless.rpc.v1.volume_pb2 import DeleteVolumeRequest
from cloudless.rpc.v1.workload_pb2 import Workload

_OF_PATH = re.compile(r"[a-z0-9-]+-[0-9a-f]{6}")
"""What `name_path` gives."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Removal:
    """What is to go: the `services`, or all."""

    timeout_s: float
    services: Sequence[str] = ()
    orphans: bool = False
    volumes: bool = False
    is_confirmed: bool = False


def take_down(client: Client, choice: Choice, removal: Removal) -> list[tuple[str, str]]:
    """Return kind and name of what was removed. Raises Abort if a person declines; nothing has changed then."""
    project = choice.find_project()
    namespace = choice.name_namespace(project)
    deployed = observe_project(client, namespace, project.name if project else choice.name)
    going = _choose_workloads(deployed, project, removal)
    staying = [one for one in deployed.workloads if one not in going]
    volumes = list_volumes(client, namespace)
    free = [name for name in volumes if not any(mounts(one, name) for one in staying)]
    doomed = _choose_volumes(free, going, deployed, choice, project, removal) if removal.volumes else []
    if doomed and not removal.is_confirmed and left_volumes.has_person():
        click.confirm(f"Permanently delete the data of volume {', '.join(doomed)}?", abort=True, err=True)
    remove_workloads(client, going, removal.timeout_s)
    for name in doomed:
        client.call(DELETE_VOLUME, DeleteVolumeRequest(namespace=namespace, name=name, id=volumes[name].id))
    if not going and not doomed:
        click.echo(f"nothing of the project runs in namespace {namespace}", err=True)
    kept = [name for name in free if name not in doomed]
    # What `down -v` would delete from now on, when the workloads no longer say which volumes are theirs.
    asks = kept and not removal.volumes
    later = _choose_volumes(kept, [], deployed, choice, project, replace(removal, services=())) if asks else []
    if later:
        click.echo(f"volume {', '.join(later)} kept, with the data: see `cloudless compose down -v`", err=True)
    if lasting := [name for name in kept if name not in later]:
        cure = f"`cloudless volume delete -n {namespace} NAME` deletes one"
        click.echo(f"volume {', '.join(lasting)} kept, with the data, even with -v: {cure}", err=True)
    if not removal.services and (left := [name for name, one in deployed.services.items() if one in staying]):
        click.echo(f"warning: {', '.join(left)} left: name the profile, or say --remove-orphans", err=True)
    return [*(("service", service_of(one)) for one in going), *(("volume", name) for name in doomed)]


def _choose_workloads(deployed: Deployed, project: Project | None, removal: Removal) -> list[Workload]:
    if removal.services:
        return list(deployed.choose(removal.services).values())
    if project is None or removal.orphans:
        return [*deployed.services.values(), *deployed.one_offs]
    known = project.document.get("services", {})
    return [*(one for name, one in deployed.services.items() if name in known), *deployed.one_offs]


def _choose_volumes(
    free: list[str],
    going: list[Workload],
    deployed: Deployed,
    choice: Choice,
    project: Project | None,
    removal: Removal,
) -> list[str]:
    """Return those of the `free` volumes that are surely the project's, and no folder's."""
    folders = {each.claim for one in going for each in one.record.spec.volumes if each.folder}
    own = {name for name in free if any(mounts(one, name) for one in going)} - folders
    if project is not None:
        declared = project.document.get("volumes", {})
        named = {name_object(key) for key, one in declared.items() if not (one or {}).get("external")}
        own = {name for name in own if name in named or _workload_of(name) or _OF_PATH.fullmatch(name)}
    if removal.services:
        return sorted(own)
    if project is not None:
        conversion = convert(project, observe_files(choice, project))
        names = {one["metadata"]["name"] for one in conversion.manifests.values()}
        own |= {name for name in free if name in conversion.needs.volumes or _workload_of(name) in names}
    elif deployed.namespace == name_object(choice.name) != "default" and not deployed.foreign:
        own |= {name for name in free if not _OF_PATH.fullmatch(name)}
    return sorted(own)


def _workload_of(volume: str) -> str:
    parsed = parse_name(volume)
    return parsed.workload if parsed else ""
