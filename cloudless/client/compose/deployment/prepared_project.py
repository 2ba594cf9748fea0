"""A Compose project that has been converted for a cluster."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

from cloudless.client.compose import conversion_inputs
from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.deployment.conversion import ConversionInputs, ServiceSelection, convert_selection
from cloudless.client.compose.image_platforms import ImagePlatforms, parse_specs
from cloudless.client.compose.placement.conversion_facts import build_bind_facts
from cloudless.client.compose.project_options import ProjectOptions
from cloudless.client.compose.releases.history import get_newest_number
from cloudless.core.compose.bind_mounts import BindMounts
from cloudless.core.compose.convert.inputs_and_outputs import Build, Conversion
from cloudless.core.compose.plan.conversion import convert, require_accepted
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.project import Project
from cloudless.core.model import PreviewRecord, ReleaseSource


@dataclass(frozen=True, slots=True, kw_only=True)
class PreparedProject:
    """`desired` is the result of converting `inputs`. The methods named `with_…` return a new conversion.

    `claims` maps the Docker name of each named volume to its claim. `bind_mounts` is the checkout from which local
    paths are mounted, or None if they are copied. `local_checkout` is this checkout, or None unless this machine is
    certainly a node. `builds` has the images that this command must build, and `reverted` has the services whose image
    the cluster has rolled back. `source` is recorded in the new release.
    """

    options: ProjectOptions
    cluster: ClusterFacts
    inputs: ConversionInputs
    desired: DesiredProject
    claims: Mapping[str, str]
    bind_mounts: BindMounts | None
    local_checkout: BindMounts | None
    builds: Sequence[Build]
    reverted: Collection[str]
    source: ReleaseSource

    @property
    def namespace(self) -> str:
        return self.cluster.namespace

    @property
    def project(self) -> Project:
        return self.inputs.project

    @property
    def selection(self) -> ServiceSelection:
        return self.inputs.selection

    @property
    def conversion(self) -> Conversion:
        """Return the selected services."""
        return self.desired.conversion

    @property
    def full_conversion(self) -> Conversion:
        """Return all services."""
        return self.desired.full_conversion

    @property
    def preview(self) -> PreviewRecord | None:
        return self.options.preview_record

    @property
    def newest_release(self) -> int | None:
        """Return the release after which any other is concurrent, or None for a preview, which needs no such check."""
        return None if self.preview else get_newest_number(self.cluster.history.releases)

    def with_built_images(self) -> PreparedProject:
        """Convert the project again, because the ports that its new images expose may change the routes."""
        facts = conversion_inputs.add_image_ports(self.inputs.facts, self.project, self.cluster.deployed, unbuilt=())
        if facts == self.inputs.facts:
            return self
        inputs = replace(self.inputs, facts=facts)
        desired = convert_selection(inputs)
        require_accepted(desired.conversion)
        return replace(self, inputs=inputs, desired=desired)

    def with_hostnames(self, hostnames: Mapping[str, str]) -> PreparedProject:
        """Give the services that are not deployed yet the host names of the containers that they take over."""
        new = {service: names for service, names in hostnames.items() if service not in self.cluster.deployed.services}
        if not new:
            return self
        inputs = replace(self.inputs, initial_hostnames={**self.inputs.initial_hostnames, **new})
        return replace(self, inputs=inputs, desired=convert_selection(inputs))

    def convert_with_bind_mounts(self, checkout: BindMounts) -> Conversion:
        """Convert the project as if it mounted its local paths from `checkout`."""
        bind_facts = build_bind_facts(checkout, self.local_checkout, self.cluster.nodes)
        return convert(self.project, replace(self.inputs.facts, bind_mounts=bind_facts))

    def convert_variant(self, project: Project) -> Conversion:
        """Convert a modified copy of the project for the same cluster."""
        paths = conversion_inputs.collect_file_facts(self.options, project).paths
        conversion = convert(project, replace(self.inputs.facts, paths=paths))
        return self.inputs.local_databases.mark_folders(conversion)

    def explain_placements(self, volume_nodes: Mapping[str, str]) -> Mapping[str, str]:
        """Return what determines each service's node, given the volumes that exist after the deployment."""
        if volume_nodes == self.inputs.facts.volume_nodes:
            return self.conversion.placement_reasons
        return convert(self.project, replace(self.inputs.facts, volume_nodes=volume_nodes)).placement_reasons

    def read_platforms(self) -> ImagePlatforms:
        cluster, specs = self.cluster, parse_specs(self.full_conversion)
        return ImagePlatforms(specs, cluster.nodes, cluster.observed, self.inputs.facts, cluster.inventory)
