"""The closing lines of `cloudless up`, which say where the project is reachable and what to run next."""

from __future__ import annotations

import shlex
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial

from cloudless.cli.options.global_options import current
from cloudless.cli.options.unsupported_options import is_given
from cloudless.client.compose.deployed_project import list_volumes
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.releases.history import get_newest_number
from cloudless.client.compose.releases.memory_kills import read_kills
from cloudless.client.operations.backups.volumes.backups import list_backups
from cloudless.client.operations.backups.volumes.targets import list_targets
from cloudless.client.operations.monitoring.notifications import list_destinations
from cloudless.client.operations.network.maintenance import warn_about_maintenance
from cloudless.client.transport.sync_client import Client
from cloudless.errors import CloudlessError, Denied
from cloudless.rpc.v1.objects_pb2 import RELEASE_STATUS_HEALTHY
from cloudless.rpc.v1.volume_backup_pb2 import ListVolumeBackupsResponse


def list_closing_reads(client: Client, namespace: str, *, with_next_steps: bool) -> list[Callable[[], object]]:
    suggestions = (partial(list_targets, client), partial(list_destinations, client)) if with_next_steps else ()
    return [partial(list_backups, client, namespace), partial(warn_about_maintenance, client, namespace), *suggestions]


def describe_next_steps(
    client: Client, prepared: PreparedProject, addresses: Sequence[str], announced: Collection[str]
) -> Iterator[str]:
    name, program = prepared.project.name, _build_program(prepared)
    urls = [address for address in addresses if "://" in address]
    kills = read_kills(client, prepared.namespace, get_newest_number(prepared.cluster.history.releases) + 1)
    if preview := prepared.preview:
        yield _describe_result(f"Preview {preview.name}", urls, kills)
        yield f"It expires on {time.strftime('%Y-%m-%d at %H:%M UTC', time.gmtime(preview.expires_at_ms // 1000))}."
        yield f"To delete it earlier, run `{program} down -p {name} --preview {preview.name}`."
        return
    yield _describe_result(f"Project {name}", urls or addresses, kills)
    if not urls and not prepared.selection.services and current().output in ("table", "wide"):
        yield "For HTTPS, add `x-cloudless: {ingress: [{host: app.example.com, port: 80}]}` to a service."
    yield f"To follow its logs, run `{program} logs -p {name} -f`."
    try:
        yield from _describe_protection(client, prepared, announced)
    except CloudlessError:  # The deployment has succeeded, so a suggestion must not make the command fail.
        yield _suggest_check(name, program)


def _describe_result(subject: str, addresses: Sequence[str], kills: Sequence[str]) -> str:
    location = f" at {', '.join(dict.fromkeys(addresses))}" if addresses else ""
    if kills:
        return f"{subject} is deployed{location} but memory ran out; see the warning above."
    return f"{subject} is deployed{location or '.'}"


def _build_program(prepared: PreparedProject) -> str:
    """Return `cloudless` with the options that a suggested command needs to reach the same cluster and namespace."""
    options = current()
    values = {"context": options.context, "coordinator": ",".join(options.coordinators)}
    values["namespace"] = prepared.preview.project if prepared.preview else prepared.namespace
    words = (word for name, value in values.items() if is_given(name) for word in (f"--{name}", value))
    return shlex.join(["cloudless", *words])


def _describe_protection(client: Client, prepared: PreparedProject, announced: Collection[str]) -> Iterator[str]:
    namespace, name, program = prepared.namespace, prepared.project.name, _build_program(prepared)
    volumes, backups = list_volumes(client, namespace), list_backups(client, namespace)
    is_chosen = any(not policy.is_default and not policy.volume for policy in backups.policies)
    if not volumes or is_chosen:
        yield _suggest_check(name, program)
        return
    if any(policy.is_default for policy in backups.policies):
        yield from _announce_backups(client, prepared, _map_default_targets(backups), announced)
    elif not any(volume.last_backup_at_ms for volume in volumes.values()):
        yield "The project's volumes have no backup yet."
    yield f"Next: {program} protect {name}{''.join(_list_missing_options(client))}"


def read_announced_volumes(client: Client, prepared: PreparedProject) -> Collection[str]:
    """Return the volumes that have default backups before the deployment. A failed `up` has announced none."""
    if any(release.status == RELEASE_STATUS_HEALTHY for release in prepared.cluster.history.releases):
        with suppress(CloudlessError):
            return _map_default_targets(list_backups(client, prepared.namespace)).keys()
    return ()


def describe_new_backups(client: Client, prepared: PreparedProject, announced: Collection[str]) -> Iterator[str]:
    """Announce the default backups that the deployment has started. `compose up` prints no other closing lines."""
    with suppress(CloudlessError):
        targets = _map_default_targets(list_backups(client, prepared.namespace))
        yield from _announce_backups(client, prepared, targets, announced)


def _map_default_targets(backups: ListVolumeBackupsResponse) -> dict[str, str]:
    """Map the name of each volume with default backups to their target."""
    has_default = any(policy.is_default for policy in backups.policies)
    chosen = {policy.volume for policy in backups.policies if not policy.is_default}
    active = [info.repository for info in backups.repositories if info.state == "ACTIVE" and has_default]
    targets = {repository.volume: repository.target for repository in active if repository.volume not in chosen}
    return targets | {volume.name: volume.target for volume in backups.pending_volumes}


def _announce_backups(
    client: Client, prepared: PreparedProject, targets: Mapping[str, str], announced: Collection[str]
) -> Iterator[str]:
    if names := targets.keys() - announced:
        node_ids = {name: volume.node_id for name, volume in list_volumes(client, prepared.namespace).items()}
        locations = sorted({_describe_target(targets[name], node_ids.get(name, "")) for name in names})
        yield f"From now on, the volumes are backed up to {' and '.join(locations)}, every hour if that is quick."
        yield f"To opt out, run `{_build_program(prepared)} backup disable {prepared.namespace}/VOLUME`."


def _describe_target(target: str, own_node_id: str) -> str:
    if target == f"node:{own_node_id}":
        return f"the same disk on node {own_node_id}"
    return target.replace(":", " ") if ":" in target else f"target {target}"


def _list_missing_options(client: Client) -> Iterator[str]:
    """Yield the options with which `protect` sets up what the cluster lacks."""
    with suppress(Denied):
        if not list_targets(client):
            yield " --backup-to s3://BUCKET/PREFIX"
        if all(destination.heartbeat for destination in list_destinations(client)):
            yield " --notify ntfys://HOST/TOPIC"


def _suggest_check(name: str, program: str) -> str:
    return f"Next: run `{program} protect {name} --check` to see which failures the project survives."
