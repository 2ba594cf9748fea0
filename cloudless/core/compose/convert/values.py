"""What a conversion is told, and what it gives beside manifests."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import Any

from cloudless.core.compose.convert.ledger import Fate, Verdict
from cloudless.core.compose.project import Place


class PathKind(Enum):
    FILE = "file"
    DIRECTORY = "directory"
    OTHER = "socket, pipe or device"


@dataclass(frozen=True, slots=True, kw_only=True)
class Facts:
    """What is so on this machine and in the cluster; the defaults do for a conversion without a cluster.

    `paths`: what is at each of `list_local_paths`; a missing one is left out. `home`: the user's directory.
    `pushed_folders`, `volumes`: those that the namespace has. `image_ports`: the TCP ports that a service's image
    exposes, where that is known.
    `claims`: maps the Docker name of each volume that the project has deployed to its claim.
    `nodes`: by service, the node on which the absolute paths of its mounts are; None without a cluster.
    `publishes`: some node can publish ports. `moved_ports`: published numbers that the user replaces by others.
    `sets_file_permissions`: the cluster's feature level supports the `mode`, `uid` and `gid` of secrets and configs.
    """

    namespace: str = ""
    ignored: tuple[str, ...] = ()
    paths: Mapping[str, PathKind] = field(default_factory=dict)
    home: str = ""
    pushed_folders: frozenset[str] = frozenset()
    volumes: frozenset[str] = frozenset()
    claims: Mapping[str, str] = field(default_factory=dict)
    image_ports: Mapping[str, tuple[int, ...]] = field(default_factory=dict)
    nodes: Mapping[str, str] | None = None
    publishes: bool = True
    sets_file_permissions: bool = True
    moved_ports: Mapping[int, int] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Build:
    """An image to be built: `arguments` are those of `docker build`. `dockerfile` is its input, if not "".

    `always`: also if the cluster has the image.
    """

    service: str
    image: str
    arguments: tuple[str, ...]
    dockerfile: str = ""
    always: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Folder:
    """What is to be pushed as the folder `name`: the directory at `path`, or one that holds only the file at `path`.

    `missing`: nothing is at `path`. What the cluster has under that name stays; else an empty one will do.
    """

    name: str
    path: str
    is_file: bool = False
    missing: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Content:
    """A secret or configuration file to store: the bytes of `file`, else `text`. An `external` one must be there."""

    name: str
    place: Place
    file: str = ""
    text: str = field(default="", repr=False)
    external: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class KeptVolume:
    """A named volume: its `claim` in the cluster, and what Docker Compose calls it."""

    claim: str
    docker_name: str


@dataclass(slots=True, kw_only=True)
class Needs:
    """What has to be in the cluster before the manifests, each by its name; filled while services are converted.

    `restarts`: by service, those whose update restarts it.
    """

    builds: dict[str, Build] = field(default_factory=dict)
    folders: dict[str, Folder] = field(default_factory=dict)
    secrets: dict[str, Content] = field(default_factory=dict)
    configs: dict[str, Content] = field(default_factory=dict)
    volumes: dict[str, KeptVolume] = field(default_factory=dict)
    restarts: dict[str, list[str]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Conversion:
    """`manifests` are plain data, by service. Nothing of it is to be used while a line is `refused`."""

    namespace: str
    manifests: Mapping[str, dict[str, Any]]
    needs: Needs
    verdicts: tuple[Verdict, ...]
    warnings: tuple[str, ...] = ()

    @property
    def refused(self) -> tuple[Verdict, ...]:
        return self.having(Fate.REFUSED)

    def having(self, *fates: Fate) -> tuple[Verdict, ...]:
        return tuple(one for one in self.verdicts if one.fate in fates)
