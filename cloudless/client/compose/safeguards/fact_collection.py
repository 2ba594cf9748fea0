"""Collect the facts for the safeguards of a deployment from a checkout."""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import replace
from functools import cache, partial

from cloudless.client.compose import docker_cli
from cloudless.client.compose.deployed_project import list_tasks, list_volumes
from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.identity.project_metadata import list_records
from cloudless.client.compose.identity.source_location import detect_origin
from cloudless.client.compose.project_resources import Values
from cloudless.client.compose.releases.history import list_releases
from cloudless.client.compose.safeguards.checkout_changes import find_newer_commit, find_private_override
from cloudless.client.compose.safeguards.database_changes import check_databases
from cloudless.client.compose.safeguards.folder_deletions import predict_folder_deletions
from cloudless.client.compose.safeguards.secret_replacements import compare_value
from cloudless.client.compose.volume_search import search_volumes
from cloudless.client.transport.read_cache import prefetch_meanwhile
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.core.compose.releases.services import get_service_name
from cloudless.core.compose.safeguards.detached_volumes import VolumeInputs
from cloudless.core.compose.safeguards.facts import CheckoutFacts, FrontEnd, ReplacedSecret, SafeguardFacts
from cloudless.core.compose.safeguards.hidden_data import list_searched_locations
from cloudless.core.model import ExecutorKind, VolumeRestore, WorkloadRecord
from cloudless.errors import Denied
from cloudless.rpc import codec
from cloudless.rpc.volume_search import build_queries, read_has_files


def collect_facts(
    client: Client, prepared: PreparedProject, desired: DesiredProject, services: Collection[str]
) -> SafeguardFacts:
    """Return the facts that the requirements need. They come from what the deployment has already read."""
    removed = (codec.from_message(record, WorkloadRecord) for record in prepared.cluster.history.removed_services)
    previous = {get_service_name(record): record for record in removed}
    previous |= {service: workload.record for service, workload in prepared.cluster.observed.services.items()}
    restored = {name: volume.restore for name, volume in prepared.cluster.volumes.items() if volume.restore.order}
    restores = {name: codec.from_message(restore, VolumeRestore) for name, restore in restored.items()}
    checkout = CheckoutFacts(
        origin_warning=prepared.cluster.origin_warning,
        bind_mounts=prepared.bind_mounts,
        local_checkout=prepared.local_checkout,
        convert_with_bind_mounts=prepared.convert_with_bind_mounts,
    )
    return SafeguardFacts(
        front_end=FrontEnd.PREVIEW if prepared.preview else FrontEnd.CHECKOUT,
        volumes=_collect_volume_inputs(client, prepared, desired),
        services=services,
        previous=previous,
        last_source=prepared.cluster.last_source,
        lacks_docker=_lacks_docker(prepared.cluster, prepared.conversion),
        volume_nodes={name: volume.node_id for name, volume in prepared.cluster.volumes.items() if volume.node_id},
        restores=restores,
        checkout=checkout,
    )


def prefetch_risk_facts(client: Client, prepared: PreparedProject, values: Values) -> AbstractContextManager[None]:
    """Send the requests of `check_values` and `add_risk_facts` while the `with` block validates the manifests."""
    stored = [key for key in values if prepared.cluster.inventory.has_value(*key)]
    reads = [partial(compare_value, client, prepared.namespace, *key, values[key]) for key in stored]
    return prefetch_meanwhile(*reads, *(() if prepared.preview else (partial(check_databases, client, prepared),)))


def add_checkout_facts(
    client: Client,
    prepared: PreparedProject,
    facts: SafeguardFacts,
    actions: Mapping[str, str],
    secrets: Sequence[ReplacedSecret],
) -> SafeguardFacts:
    """`actions` has the dry run's action for each service to be applied."""
    rebuilt = {build.service for build in prepared.builds} & prepared.cluster.observed.services.keys()
    changed = [service for service, action in actions.items() if action == "changed" or service in rebuilt]
    checkout = replace(facts.checkout, changed_services=changed, replaced_secrets=secrets, has_directory=os.path.isdir)
    if not prepared.cluster.record.name and not prepared.options.name:
        checkout = replace(checkout, origin=detect_origin(client, prepared.project.directory))
    changes_manifests = any(action != "unchanged" for action in actions.values())
    is_one_off = actions.keys() != prepared.conversion.manifests.keys()
    if not prepared.preview and (changes_manifests or prepared.builds or not is_one_off):
        checkout = replace(
            checkout,
            private_override=find_private_override(prepared, changes_manifests=changes_manifests),
            newer_commit=find_newer_commit(prepared, prepared.cluster.history.releases),
        )
    return replace(facts, checkout=checkout)


def add_risk_facts(
    client: Client,
    prepared: PreparedProject,
    facts: SafeguardFacts,
    actions: Mapping[str, str],
    secrets: Sequence[ReplacedSecret],
    *,
    renewed: Collection[str] = (),
    converts_data: bool = False,
) -> SafeguardFacts:
    """Add the facts that the rules for risks need."""
    facts = add_checkout_facts(client, prepared, facts, actions, secrets)
    return add_volume_facts(client, prepared, facts, renewed, converts_data=converts_data)


def add_volume_facts(
    client: Client, prepared: PreparedProject, facts: SafeguardFacts, renewed: Collection[str], *, converts_data: bool
) -> SafeguardFacts:
    """Query the nodes. The `renewed` services get empty anonymous volumes on request."""
    deletions = list(predict_folder_deletions(client, prepared.cluster, prepared.conversion))
    facts = replace(facts, checkout=replace(facts.checkout, folder_deletions=deletions))
    if prepared.preview:
        return facts
    databases = check_databases(client, prepared, converts_data=converts_data, renewed=renewed)
    queries = build_queries(list_searched_locations(facts))
    return replace(
        facts,
        database_risks=databases.risks,
        convertible_volumes=databases.convertible_volumes,
        converts_data=converts_data,
        has_files=read_has_files(search_volumes(client, prepared.namespace, queries)),
    )


def _lacks_docker(cluster: ClusterFacts, conversion: Conversion) -> bool:
    """Return whether the project needs Docker but no node in the cluster provides Docker. This is false for a
    cluster without nodes.
    """
    docker = ExecutorKind.DOCKER.value
    needed = any(manifest["spec"].get("executor", docker) == docker for manifest in conversion.manifests.values())
    return needed and bool(cluster.nodes) and not any(docker in node.info.executors for node in cluster.nodes)


def _collect_volume_inputs(client: Client, prepared: PreparedProject, desired: DesiredProject) -> VolumeInputs:
    return VolumeInputs(
        desired=desired,
        observed=prepared.cluster.observed,
        record=prepared.cluster.record,
        volumes=prepared.cluster.volumes.keys(),
        claims=prepared.claims,
        created_at_ms={name: volume.created_at_ms for name, volume in prepared.cluster.volumes.items()},
        node_ids={name: volume.node_id for name, volume in prepared.cluster.volumes.items()},
        find_image_paths=cache(_find_image_paths),
        list_reported_paths=cache(partial(_list_reported_paths, client, prepared.namespace)),
        list_records=cache(partial(_list_accessible_records, client)),
        has_volume=lambda namespace, name: name in list_volumes(client, namespace),
        find_release_time_ms=partial(_find_release_time_ms, client),
    )


def _find_release_time_ms(client: Client, namespace: str) -> int:
    return max((release.created_at_ms for release in list_releases(client, namespace)), default=0)


def _find_image_paths(image: str) -> list[str] | None:
    details = docker_cli.find_image(image)
    return None if details is None else list(details["Config"].get("Volumes") or ())


def _list_reported_paths(client: Client, namespace: str, workload: str) -> list[str]:
    tasks = list_tasks(client, namespace, workload)
    return next((list(task.observed.declared_paths) for task in reversed(tasks) if task.observed.declared_paths), [])


def _list_accessible_records(client: Client) -> list[tuple[str, ProjectRecord]]:
    with suppress(Denied):
        return list(list_records(client))
    return []
