"""The values that a coordinator exchanges with the process that converts a self-contained Compose project."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.plan.inventory import Inventory
from cloudless.core.compose.project import KeyPath, SourceLocation
from cloudless.core.keys import Kind

MAIN_FILE = "compose.yaml"
ENV_FILE = ".env"
_NO_LOCATION = SourceLocation("", 0)


@dataclass(frozen=True, slots=True, kw_only=True)
class SubmittedProject:
    """A project from a request. `files` is keyed by the path relative to the project directory.

    If `is_deployment` is true, the coordinator deploys the project itself, so nothing can be built or uploaded.
    """

    name: str
    files: Mapping[str, bytes] = field(repr=False)
    variables: Mapping[str, str] = field(default_factory=dict, repr=False)
    is_deployment: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class NamespaceFacts:
    """The parts of the cluster state that the conversion depends on.

    - `deployment`: the facts that do not depend on the Compose files. Its `claims` are the recorded claims, and its
      `nodes` are the nodes to which deployed services are pinned.
    - `taken_volumes`: the volume names that are in use, including volumes that have lost their record.
    - `only_node`: the ID of the node if the cluster has exactly one node.
    """

    deployment: DeploymentFacts
    inventory: Inventory = field(default_factory=Inventory)
    taken_volumes: frozenset[str] = frozenset()
    only_node: str = ""


@dataclass(frozen=True, slots=True)
class SourceViolation:
    """An error in a project. `place` and `path` are empty if no single setting causes the error."""

    message: str
    place: SourceLocation = _NO_LOCATION
    path: KeyPath = ()
    hint: str = ""

    @property
    def service(self) -> str:
        return str(self.path[1]) if len(self.path) > 1 and self.path[0] == "services" else ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Requirement:
    """An image to build, or a folder, secret or config to upload, before the manifests can be applied.

    `exists` is true if the cluster has an object with this name. If `is_certain` is false, that object may already have
    the same content. `digest` is the SHA-256 digest of a config's content.
    """

    kind: str
    name: str
    services: tuple[str, ...]
    exists: bool
    is_certain: bool
    path: str = ""
    digest: bytes = b""


@dataclass(frozen=True, slots=True, kw_only=True)
class SubmittedValue:
    """The value of a secret or config, and the location of its declaration."""

    is_secret: bool
    name: str
    place: SourceLocation
    value: bytes = field(repr=False)

    @property
    def kind(self) -> Kind:
        return Kind.SECRET if self.is_secret else Kind.CONFIG


@dataclass(frozen=True, slots=True, kw_only=True)
class DeploymentContents:
    """What a deployment stores in addition to the workloads.

    The secrets in the two files are redacted. `confirmations` describes the copies of secrets that remain in the files,
    and `warnings` describes the copies in services and configs.
    """

    values: tuple[SubmittedValue, ...]
    images: Mapping[str, str]
    compose_file: str = field(repr=False)
    env_file: str = field(repr=False)
    confirmations: tuple[str, ...]
    warnings: tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class ConvertedProject:
    """The result of a conversion. Only `contents`, which is set for a deployment, has secrets, configs or variables.

    `desired` covers the services that have no problems, and is None if the files could not be resolved. `manifests` is
    the YAML of these services. `checked_manifests` omits the references to objects that are not uploaded yet.
    `claims` maps the Docker name of each named volume to its claim.
    """

    problems: tuple[SourceViolation, ...] = ()
    desired: DesiredProject | None = None
    manifests: Mapping[str, str] = field(default_factory=dict)
    checked_manifests: Mapping[str, str] = field(default_factory=dict)
    requirements: tuple[Requirement, ...] = ()
    claims: Mapping[str, str] = field(default_factory=dict)
    notes: tuple[str, ...] = ()
    warnings: tuple[str, ...] = ()
    contents: DeploymentContents | None = None
