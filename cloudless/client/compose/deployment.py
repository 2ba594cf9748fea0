"""Convert and validate a Compose project for a cluster."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from cloudless.client.compose import conversion_inputs
from cloudless.client.compose.deployed_project import list_taken_volumes, list_volumes, read_deployed_project
from cloudless.client.compose.hooks import Hooks
from cloudless.client.compose.identity.git_checkout import add_commit
from cloudless.client.compose.identity.project_metadata import update_record
from cloudless.client.compose.identity.project_name_conflicts import (
    describe_unknown_origin,
    open_project,
    verify_record,
)
from cloudless.client.compose.identity.source_location import detect_origin
from cloudless.client.compose.identity.target import verify_target
from cloudless.client.compose.image_platforms import ImagePlatforms, parse_specs
from cloudless.client.compose.manifest_apply import apply_manifests
from cloudless.client.compose.network_facts import fetch_network_facts
from cloudless.client.compose.observation import to_observed_project
from cloudless.client.compose.placement.cluster_facts import (
    build_bind_facts,
    choose_bind_mounts,
    choose_host_path_node,
    read_deployed_services,
)
from cloudless.client.compose.placement.local_node import find_local_node
from cloudless.client.compose.project_options import ProjectOptions
from cloudless.client.compose.project_resources import (
    read_inventory,
)
from cloudless.client.compose.releases.history import get_newest_number, list_reverted_images, read_history, read_source
from cloudless.client.compose.releases.previews import resolve_preview
from cloudless.client.compose.safeguards.risk_review import RiskReview
from cloudless.client.compose.service_lifecycle import describe_offline_nodes
from cloudless.client.compose.stopwatch import Stopwatch
from cloudless.client.compose.writable_folders.local_databases import LocalDatabases
from cloudless.client.operations.artifacts.artifact_push import PushedArtifact
from cloudless.client.operations.feature_level import fetch_feature_level
from cloudless.client.transport.pagination import pages
from cloudless.client.transport.rpc_catalog import LIST_NODES
from cloudless.client.transport.sync_client import Client
from cloudless.core import feature_gates
from cloudless.core.compose.bind_mounts import BindMounts
from cloudless.core.compose.convert.inputs_and_outputs import Build, Conversion
from cloudless.core.compose.convert.safe_releases import suggest_safe_releases
from cloudless.core.compose.plan.conversion import convert, require_accepted, select_services
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.plan.inventory import list_missing_external_values, strip_missing_references
from cloudless.core.compose.plan.manifests import Manifest
from cloudless.core.compose.plan.metadata import build_deployment_record, merge_records
from cloudless.core.compose.plan.observed_state import ObservedWorkload
from cloudless.core.compose.plan.project_workloads import require_no_foreign_workload
from cloudless.core.compose.project import Project
from cloudless.core.compose.project_identity import list_images
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.core.compose.safeguards.release_source import build_source
from cloudless.core.compose.safeguards.risk import RiskKind
from cloudless.core.compose.volume_claims import assign_claims
from cloudless.core.model import ExecutorKind, ReleaseSource
from cloudless.core.tasks.hostnames import INITIAL_HOSTNAMES_ANNOTATION
from cloudless.errors import Conflict, InvalidSpec, NotFound
from cloudless.rpc.v1.node_pb2 import ListNodesRequest
from cloudless.rpc.v1.workload_pb2 import ApplyResult


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceSelection:
    """The services to deploy, and how to build and scale them.

    An empty `services` selects all services. `build` is True to build all images, False to build no images, or None to
    build only the missing images. `pull` is the value of `up --pull`. `bind_mounts` is True to mount local paths from
    this node, False to copy them, or None to keep the project's choice. `with_exec_jobs` also selects the jobs that
    run inside the containers of the selected services. With `rebuild_reverted`, an image that the cluster has rolled
    back counts as missing, because `up` would otherwise succeed with the old code.
    """

    services: Sequence[str] = ()
    with_dependencies: bool = True
    with_exec_jobs: bool = True
    build: bool | None = None
    pull: str = "policy"
    bind_mounts: bool | None = None
    rebuild_reverted: bool = True
    scale: Mapping[str, int] = field(default_factory=dict)


@dataclass(slots=True)
class DataUpgrades:
    """The state of `up --upgrade-data`."""

    is_requested: bool = False
    convertible_volumes: set[str] = field(default_factory=set)
    """The volumes that need a conversion and support one, according to the database check."""
    orders: dict[str, str] = field(default_factory=dict)
    """The ID of the started conversion for each volume. The apply switches to its result."""


class Deployment:
    """A converted Compose project together with the cluster state needed to deploy it.

    `conversion` covers the selected services, and `full_conversion` covers all services.

    `deployed`, `record`, `inventory` and `volumes` describe the cluster before the deployment, and `observed` is
    `deployed` as input for the planner. `claims` maps the Docker name of each named volume to its claim.
    `origin_warning` is set if the deployed project may be unrelated to this checkout. `release` is the number of the
    release that the deployment has created, or 0. `is_submitted` is true as soon as the cluster can complete the
    deployment without further requests.

    `bind_mounts` is the checkout from which local paths are mounted, or None if they are copied. `local_checkout` is
    this checkout, or None unless this machine is certainly a node.

    `source` is recorded in the new release, and `last_source` belongs to the deployed release. A release after
    `reviewed_release` needs a confirmation, unless that is None.

    Creating an instance does not change the cluster. Raises InvalidSpec if the conversion rejects any lines, and
    Conflict if a service would replace a workload that does not belong to the project.
    """

    def __init__(self, client: Client, choice: ProjectOptions, selection: ServiceSelection, hooks: Hooks) -> None:
        self.stopwatch = Stopwatch()
        self.client = client
        self.hooks = hooks
        self.selection = selection
        self.release = 0
        self.uploads: list[PushedArtifact] = []
        self.is_submitted = False
        self.data_upgrades = DataUpgrades()
        self._choice = choice
        self.update_secrets = choice.update_secrets
        resolve_preview(client, choice)
        self.preview = choice.preview_record
        self.project = choice.load(selection.services)
        self.namespace = choice.resolve_namespace(self.project)
        verify_target(client, choice, self.project)
        feature_level = fetch_feature_level(client)
        # The history is read first, so that a release counts as concurrent unless `deployed` includes it.
        history = read_history(client, self.namespace, feature_level)
        self.deployed, self.record = open_project(client, choice, self.project)
        self.observed = to_observed_project(self.deployed)
        self.initial_hostnames = {
            service: names
            for service, workload in self.observed.services.items()
            if (names := workload.record.annotations.get(INITIAL_HOSTNAMES_ANNOTATION))
        }
        self.origin_warning = describe_unknown_origin(client, choice, self.project, self.record)
        self.inventory = read_inventory(client, self.namespace, self.deployed)
        nodes = [node for page in pages(client, LIST_NODES, ListNodesRequest()) for node in page.nodes]
        self.volumes = list_volumes(client, self.namespace)
        self._local_databases = LocalDatabases(client, self.namespace, self.volumes.keys(), feature_level)
        self._taken = list_taken_volumes(client, self.deployed)
        self.claims = assign_claims(self.project, self._taken, self.record.claims)
        local = replace(
            conversion_inputs.collect_file_facts(choice, self.project),
            pushed_folders=self.inventory.folders,
            volumes=frozenset(self.volumes),
            claims={**self.record.claims, **self.claims},
            deployed=read_deployed_services(client, self.deployed),
            volume_nodes={name: volume.node_id for name, volume in self.volumes.items() if volume.node_id},
            feature_level=feature_level,
        )
        local = replace(local, networks=fetch_network_facts(client, self.project, local))
        local = replace(local, safe_releases=history.safe_releases)
        self.safe_releases_note = suggest_safe_releases(self.project, local)
        self.reverted = list_reverted_images(history) if selection.rebuild_reverted else set()
        self.history = history
        self._nodes = nodes
        self.own_node, is_certain = find_local_node(nodes)
        facts = conversion_inputs.add_nodes(local, self.project, self.deployed, nodes, self.own_node)
        self._facts = replace(facts, host_path_node=choose_host_path_node(self.record, nodes, facts))
        checkout = BindMounts(node=self.own_node, directory=self.project.directory, home=local.home)
        self.local_checkout = checkout if is_certain and not choice.preview else None
        self.bind_mounts = choose_bind_mounts(
            selection.bind_mounts, self.record.bind_mounts, self.local_checkout, local
        )
        self._facts = replace(self._facts, bind_mounts=build_bind_facts(self.bind_mounts, self.local_checkout, nodes))
        self.full_conversion, self.conversion = self._convert()
        self.builds = [build for build in self.conversion.prerequisites.builds.values() if self._needs_build(build)]
        self.convert_with_images(unbuilt=[build.service for build in self.builds])
        require_no_foreign_workload(self.deployed, self.conversion.manifests)
        self.last_source = read_source(history.releases[0]) if history.releases else ReleaseSource()
        source = build_source(self.project.inputs, self.conversion.manifests, self.last_source)
        self.source = add_commit(source, self.project.directory)
        has_history = self.supports(feature_gates.SAFE_RELEASES) and not self.preview
        self.reviewed_release = get_newest_number(history.releases) if has_history else None
        confirm_risks = self.project.inputs.confirm_risks
        self.review = RiskReview(client, hooks, self.namespace, choice.accepted_risks, confirm_risks=confirm_risks)
        if self.update_secrets:
            self.review.accept(RiskKind.SECRET)
        if self.preview:
            self.review.accept(RiskKind.DETACHED_DATA)

    def convert_with_bind_mounts(self, checkout: BindMounts) -> Conversion:
        """Convert the project as if it mounted its local paths from `checkout`. The deployment does not change."""
        bind_facts = build_bind_facts(checkout, self.local_checkout, self._nodes)
        return convert(self.project, replace(self._facts, bind_mounts=bind_facts))

    def add_initial_hostnames(self, hostnames: Mapping[str, str]) -> None:
        """Give the services that are not deployed yet the host names of the containers that they take over."""
        new = {service: names for service, names in hostnames.items() if service not in self.deployed.services}
        if new and self.supports(feature_gates.STABLE_HOST_NAMES):
            self.initial_hostnames |= new
            self.full_conversion, self.conversion = self._convert()

    def explain_placements(self, volume_nodes: Mapping[str, str]) -> Mapping[str, str]:
        """Return what determines each service's node, given the volumes that exist after the deployment."""
        if volume_nodes == self._facts.volume_nodes:
            return self.conversion.placement_reasons
        return convert(self.project, replace(self._facts, volume_nodes=volume_nodes)).placement_reasons

    def supports(self, level: str) -> bool:
        """Return whether the cluster has reached a feature level."""
        return self._facts.supports(level)

    @property
    def has_chosen_name(self) -> bool:
        """Return whether an option has set the project's name, instead of its files or its directory."""
        return bool(self._choice.name)

    @property
    def desired(self) -> DesiredProject:
        """Return the input for the planner. Building the images can change it."""
        return DesiredProject(project=self.project, conversion=self.conversion, full_conversion=self.full_conversion)

    @property
    def lacks_docker(self) -> bool:
        """Return whether the project needs Docker but no node in the cluster provides Docker. This is false for a
        cluster without nodes.
        """
        docker = ExecutorKind.DOCKER.value
        needed = any(
            manifest["spec"].get("executor", docker) == docker for manifest in self.conversion.manifests.values()
        )
        return needed and bool(self._nodes) and not any(docker in node.info.executors for node in self._nodes)

    def check(self, leaving: Sequence[ObservedWorkload] = (), without: str = "") -> dict[str, ApplyResult]:
        """Validate the deployment with a dry run and return the result for each service.

        Raises an error if a coordinator would reject the manifests. Nothing is stored or pushed.
        The ports and host names of the `leaving` workloads are treated as free. The service `without` is excluded from
        the dry run.
        """
        if missing := list(list_missing_external_values(self.conversion, self.inventory)):
            raise InvalidSpec(missing)
        if self.selection.build is False and self.builds:
            images = ", ".join(build.image for build in self.builds)
            raise NotFound(f"image {images} is not in the cluster", hint="omit --no-build to build the image")
        manifests = strip_missing_references(self.conversion, self.inventory)
        manifests.pop(without, None)
        deleted = [name for name, workload in self.deployed.services.items() if workload.record.deleted_at_ms]
        if busy := [name for name in deleted if name in manifests]:
            names = [self.deployed.services[service].record.name for service in busy]
            offline = describe_offline_nodes(self.client, self.namespace, names)
            raise Conflict(
                f"{', '.join(busy)} is still being removed{offline}",
                hint="run `cloudless compose down` to wait until the services have been removed",
            )
        manifests |= build_placeholders(leaving)
        results = apply_manifests(self.client, self.conversion, manifests, dry_run=True)
        by_service = dict(zip(manifests, results, strict=False))
        return {name: result for name, result in by_service.items() if name in self.conversion.manifests}

    def save_record(self) -> None:
        """Save the metadata of this deployment in the project record. The metadata consists of the deployment's origin
        and the volumes that its services will mount.

        Raises Conflict if a conflicting deployment has happened in the meantime, for example during a build.
        """
        origin = detect_origin(self.client, self.project.directory)
        images = list_images(self.project)
        addition = build_deployment_record(self.desired, origin, images, self.claims, self._taken, self._facts)

        def add_deployment(record: ProjectRecord) -> ProjectRecord:
            deployed = read_deployed_project(self.client, self.namespace, self.project.name)
            record = verify_record(self.client, self._choice, self.project, deployed, record)
            merged = {**record.claims, **addition.claims}
            has_other_claims = record.claims.items() - merged.items() or len(set(merged.values())) < len(merged)
            if has_other_claims or record.bind_mounts not in (self.record.bind_mounts, self.bind_mounts):
                raise Conflict("another command deployed the project concurrently", hint="run the command again")
            return merge_records(record, replace(addition, bind_mounts=self.bind_mounts), self.conversion.manifests)

        update_record(self.client, self.namespace, add_deployment)

    def save_switch_to_copies(self) -> None:
        """Record that the project has switched to copies. Call this only after all of its services use the copies."""
        is_complete = self.conversion.manifests.keys() == self.full_conversion.manifests.keys()
        if self.record.bind_mounts is not None and self.bind_mounts is None and is_complete:
            update_record(self.client, self.namespace, lambda record: replace(record, bind_mounts=None))

    def convert_variant(self, project: Project) -> Conversion:
        """Convert a modified copy of the project for the same cluster. The deployment does not change."""
        facts = replace(self._facts, paths=conversion_inputs.collect_file_facts(self._choice, project).paths)
        return self._local_databases.mark_folders(convert(project, facts))

    def convert_with_images(self, unbuilt: Sequence[str]) -> None:
        """Convert the project again, with the ports of its images. The `unbuilt` services have no image yet."""
        self._facts = conversion_inputs.add_image_ports(self._facts, self.project, self.deployed, unbuilt)
        self.full_conversion, self.conversion = self._convert()
        require_accepted(self.conversion)

    def read_platforms(self) -> ImagePlatforms:
        specs = parse_specs(self.full_conversion)
        return ImagePlatforms(specs, self._nodes, self.observed, self._facts, self.inventory)

    def _needs_build(self, build: Build) -> bool:
        if self.selection.build is False:
            return not self.inventory.has_image(build.image)
        if build.service in self.reverted:
            return True
        return self.selection.build or build.always or not self.inventory.is_image_stored(build.image)

    def _convert(self) -> tuple[Conversion, Conversion]:
        whole = self._local_databases.mark_folders(convert(self.project, self._facts))
        for service in self.initial_hostnames.keys() & whole.manifests.keys():
            annotations = whole.manifests[service]["metadata"]["annotations"]
            annotations[INITIAL_HOSTNAMES_ANNOTATION] = self.initial_hostnames[service]
        for service, count in self.selection.scale.items():
            select_services(whole, [service]).manifests[service]["spec"]["replicas"] = count
        selected = select_services(whole, self.selection.services, with_dependencies=self.selection.with_dependencies)
        if self.selection.with_exec_jobs and (jobs := _list_exec_jobs(whole, selected)):
            selected = select_services(whole, [*selected.manifests, *jobs], with_dependencies=False)
        return whole, selected


def _list_exec_jobs(whole: Conversion, selected: Conversion) -> list[str]:
    """Return the jobs that `down` removes together with the selected services."""
    names = [manifest["metadata"]["name"] for manifest in selected.manifests.values()]
    owners = ((service, manifest["spec"].get("sidecarOf")) for service, manifest in whole.manifests.items())
    return [
        service
        for service, owner in owners
        if isinstance(owner, dict) and owner.get("exec") and owner.get("workload") in names
    ]


def build_placeholders(leaving: Sequence[ObservedWorkload]) -> dict[str, Manifest]:
    """Return the manifests that free the ports and host names of the `leaving` workloads in a dry run."""
    return {
        workload.record.name: _build_placeholder(workload) for workload in leaving if not workload.record.deleted_at_ms
    }


def _build_placeholder(workload: ObservedWorkload) -> Manifest:
    """Build a minimal manifest with zero replicas, which replaces a workload in a dry run. The placeholder has the
    workload's name but reserves no ports or host names.
    """
    record = workload.record
    metadata = {"name": record.name, "namespace": record.namespace}
    spec = {"image": record.spec.image, "replicas": 0}
    return {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": metadata, "spec": spec}
