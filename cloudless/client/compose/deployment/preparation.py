"""Load a Compose project, read the cluster, and convert the project for it. Nothing is written to the cluster."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace

from cloudless.client.compose import conversion_inputs
from cloudless.client.compose.deployment.cluster_facts import ClusterFacts, read_cluster_facts
from cloudless.client.compose.deployment.conversion import ConversionInputs, ServiceSelection, convert_selection
from cloudless.client.compose.deployment.invocation import Invocation
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.hooks import Hooks
from cloudless.client.compose.identity.git_checkout import add_commit
from cloudless.client.compose.network_facts import fetch_network_facts
from cloudless.client.compose.placement.conversion_facts import (
    build_bind_facts,
    choose_bind_mounts,
    choose_host_path_node,
    read_deployed_services,
)
from cloudless.client.compose.project_options import ProjectOptions
from cloudless.client.compose.releases.history import list_reverted_images
from cloudless.client.compose.releases.previews import resolve_preview
from cloudless.client.compose.safeguards.risk_review import RiskReview
from cloudless.client.compose.stopwatch import Stopwatch
from cloudless.client.compose.writable_folders.local_databases import LocalDatabases
from cloudless.client.operations.artifacts.docker_socket import find_docker_socket
from cloudless.client.transport.read_cache import prefetch_meanwhile, reuse_reads
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.bind_mounts import BindMounts
from cloudless.core.compose.convert.inputs_and_outputs import Build, DeploymentFacts
from cloudless.core.compose.plan.conversion import require_accepted
from cloudless.core.compose.plan.inventory import Inventory
from cloudless.core.compose.plan.observed_state import ObservedProject
from cloudless.core.compose.plan.project_workloads import require_no_foreign_workload
from cloudless.core.compose.project import Project
from cloudless.core.compose.safeguards.release_source import build_source
from cloudless.core.compose.safeguards.risk import RiskKind
from cloudless.core.compose.volume_claims import assign_claims
from cloudless.core.tasks.hostnames import INITIAL_HOSTNAMES_ANNOTATION


def prepare_deployment(
    client: Client, options: ProjectOptions, selection: ServiceSelection, hooks: Hooks
) -> tuple[Invocation, PreparedProject]:
    """Raises InvalidSpec if the conversion rejects any lines, and Conflict if the namespace has a different project or
    a service would replace a workload that does not belong to the project.
    """
    stopwatch = Stopwatch()
    resolve_preview(client, options)
    project = options.load(selection.services)
    with reuse_reads():
        with prefetch_meanwhile(find_docker_socket):
            cluster = read_cluster_facts(client, options, project)
        prepared = _prepare_project(client, options, project, selection, cluster)
    require_no_foreign_workload(cluster.deployed, prepared.conversion.manifests)
    accepted = _list_accepted_risks(options)
    review = RiskReview(client, hooks, cluster.namespace, accepted, confirm_risks=project.inputs.confirm_risks)
    invocation = Invocation(client=client, namespace=cluster.namespace, hooks=hooks, review=review, stopwatch=stopwatch)
    return invocation, prepared


def _prepare_project(
    client: Client, options: ProjectOptions, project: Project, selection: ServiceSelection, cluster: ClusterFacts
) -> PreparedProject:
    claims = assign_claims(project, cluster.taken_volumes, cluster.record.claims)
    facts = _collect_facts(client, options, project, cluster, claims)
    checkout = BindMounts(node=cluster.own_node, directory=project.directory, home=facts.home)
    local_checkout = checkout if cluster.is_own_node_certain and not options.preview else None
    bind_mounts = choose_bind_mounts(selection.bind_mounts, cluster.record.bind_mounts, local_checkout)
    facts = replace(facts, bind_mounts=build_bind_facts(bind_mounts, local_checkout, cluster.nodes))
    inputs = ConversionInputs(
        project=project,
        selection=selection,
        facts=facts,
        local_databases=LocalDatabases(client, cluster.namespace, cluster.volumes.keys()),
        initial_hostnames=_map_initial_hostnames(cluster.observed),
    )
    reverted = list_reverted_images(cluster.history) if selection.rebuild_reverted else set()
    desired = convert_selection(inputs)
    candidates = desired.conversion.prerequisites.builds.values()
    builds = [build for build in candidates if _needs_build(build, selection, cluster.inventory, reverted)]
    unbuilt = [build.service for build in builds]
    inputs = replace(inputs, facts=conversion_inputs.add_image_ports(facts, project, cluster.deployed, unbuilt))
    if inputs.facts != facts:
        desired = convert_selection(inputs)
    require_accepted(desired.conversion)
    source = build_source(project.inputs, desired.conversion.manifests, cluster.last_source)
    return PreparedProject(
        options=options,
        cluster=cluster,
        inputs=inputs,
        desired=desired,
        claims=claims,
        bind_mounts=bind_mounts,
        local_checkout=local_checkout,
        builds=builds,
        reverted=reverted,
        source=add_commit(source, project.directory),
    )


def _collect_facts(
    client: Client, options: ProjectOptions, project: Project, cluster: ClusterFacts, claims: Mapping[str, str]
) -> DeploymentFacts:
    facts = replace(
        conversion_inputs.collect_file_facts(options, project),
        pushed_folders=cluster.inventory.folders,
        volumes=frozenset(cluster.volumes),
        claims={**cluster.record.claims, **claims},
        deployed=read_deployed_services(client, cluster.deployed),
        volume_nodes={name: volume.node_id for name, volume in cluster.volumes.items() if volume.node_id},
        networks=fetch_network_facts(client, project, cluster.namespace),
        feature_level=cluster.feature_level,
    )
    facts = conversion_inputs.add_nodes(facts, project, cluster.deployed, cluster.nodes, cluster.own_node)
    return replace(facts, host_path_node=choose_host_path_node(cluster.record, cluster.nodes, facts))


def _map_initial_hostnames(observed: ObservedProject) -> dict[str, str]:
    return {
        service: names
        for service, workload in observed.services.items()
        if (names := workload.record.annotations.get(INITIAL_HOSTNAMES_ANNOTATION))
    }


def _needs_build(build: Build, selection: ServiceSelection, inventory: Inventory, reverted: Collection[str]) -> bool:
    if selection.build is False:
        return not inventory.has_image(build.image)
    if build.service in reverted:
        return True
    return selection.build or build.always or not inventory.is_image_stored(build.image)


def _list_accepted_risks(options: ProjectOptions) -> list[str]:
    accepted = list(options.accepted_risks)
    if options.update_secrets:
        accepted.append(RiskKind.SECRET)
    if options.preview_record:
        accepted.append(RiskKind.DETACHED_DATA)
    return accepted
