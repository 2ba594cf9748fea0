"""The input of the safeguards. The default of a fact raises no risk, except where its description says otherwise."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Flag, auto
from typing import NamedTuple

from cloudless.core.compose.bind_mounts import BindMounts
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.plan.manifests import Manifest
from cloudless.core.compose.plan.observed_state import ObservedProject
from cloudless.core.compose.project import Origin
from cloudless.core.compose.safeguards.data_locations import Location
from cloudless.core.compose.safeguards.database_facts import DatabaseRisk
from cloudless.core.compose.safeguards.detached_volumes import VolumeInputs
from cloudless.core.model import ReleaseSource, VolumeRestore, WorkloadRecord


class FrontEnd(Flag):
    """The ways to deploy a project. A preview is deployed from a checkout too, but has only disposable data."""

    CHECKOUT = auto()
    PREVIEW = auto()
    CONSOLE = auto()


class NewerCommit(NamedTuple):
    """A deployed commit that descends from the checkout's commit. `release` describes the release that has it."""

    local: str
    deployed: str
    release: str


class ReplacedSecret(NamedTuple):
    name: str
    version: int
    updated_by: str


class FolderDeletion(NamedTuple):
    """The files that a new version of the writable folder `directory` deletes from `volume`.

    `irreplaceable` lists the `paths` that neither Git nor a build can produce again. With an `error`, the files
    are unknown.
    """

    volume: str
    directory: str
    paths: Sequence[str] = ()
    irreplaceable: Sequence[str] = ()
    error: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckoutFacts:
    """The facts that only the machine with the project's files has.

    - `origin`: the checkout, unless the user has chosen the project's name with an option.
    - `has_directory`: whether a directory exists on this machine.
    - `origin_warning`: set if the project has never been deployed from this checkout.
    - `changed_services`: the deployed services whose manifests would change, or whose images are built.
    - `private_override`: an override file that Git ignores, and that would be deployed for the first time.
    - `bind_mounts`: the checkout from which the local paths will be mounted, or None if they are copied.
    - `local_checkout`: this checkout, if this machine is a node.
    - `convert_with_bind_mounts`: converts the project as if it mounted its paths from the given checkout.
    """

    origin: Origin | None = None
    has_directory: Callable[[str], bool] = lambda path: True
    origin_warning: str = ""
    changed_services: Sequence[str] = ()
    private_override: str = ""
    newer_commit: NewerCommit | None = None
    replaced_secrets: Sequence[ReplacedSecret] = ()
    folder_deletions: Sequence[FolderDeletion] = ()
    bind_mounts: BindMounts | None = None
    local_checkout: BindMounts | None = None
    convert_with_bind_mounts: Callable[[BindMounts], Conversion] | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class SafeguardFacts:
    """A deployment and the state that it would change.

    - `services`: the services to apply. `compose run` converts its own service too, but does not apply it.
    - `previous`: each service as it is deployed, or as it was last released if it has been removed.
    - `volume_nodes`: the node of each volume.
    - `restores`: the latest restore of each volume, which names the source of a clone.
    - `database_risks`: the result of the database check.
    - `convertible_volumes`: the volumes that `--upgrade-data` can convert. `converts_data` is that option.
    - `has_files`: whether each location from `list_searched_locations` has data. A missing one may have data.
    - `unloaded_author`: the user whose stored Compose file the console's editor has not loaded.
    """

    front_end: FrontEnd
    volumes: VolumeInputs
    services: Collection[str]
    previous: Mapping[str, WorkloadRecord] = field(default_factory=dict)
    last_source: ReleaseSource = field(default_factory=ReleaseSource)
    cluster_id: str = ""
    lacks_docker: bool = False
    volume_nodes: Mapping[str, str] = field(default_factory=dict)
    restores: Mapping[str, VolumeRestore] = field(default_factory=dict)
    database_risks: Sequence[DatabaseRisk] = ()
    convertible_volumes: Collection[str] = ()
    converts_data: bool = False
    has_files: Mapping[Location, bool] = field(default_factory=dict)
    checkout: CheckoutFacts = field(default_factory=CheckoutFacts)
    unloaded_author: str = ""

    @property
    def desired(self) -> DesiredProject:
        return self.volumes.desired

    @property
    def observed(self) -> ObservedProject:
        return self.volumes.observed

    @property
    def manifests(self) -> dict[str, Manifest]:
        """Return the manifests to apply, by service."""
        converted = self.desired.conversion.manifests
        return {service: manifest for service, manifest in converted.items() if service in self.services}
