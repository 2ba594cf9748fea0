"""The record of a deployed Compose project, and its stored format."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, fields, replace
from typing import Any

from cloudless.core.compose.bind_mounts import BindMounts, decode_bind_mounts
from cloudless.core.compose.project import Origin

RECORD_CONFIG = "compose.project"
"""The name of the config in which the record is stored."""
ORIGINS_MAX = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class ProjectRecord:
    """The deployment history and volumes of a project.

    A project without a stored record is represented by an empty record.

    `origins`: the checkouts that have deployed the project, most recent first.
    `images`: the services of the latest deployment, as returned by `list_images`.
    `claims`: maps the Docker name of each named volume to its claim, including names that are no longer used.
    `volumes`: the named and anonymous volumes that the project has mounted, without slot numbers.
    `folders`: the volumes that the project has populated from writable folders.
    `bind_mounts`: the checkout from which the project mounts its local paths, or None if the paths are copied.
    `removed_bind_mounts`: the checkout that each removed service mounted, until the service is deployed again.
    `host_path_node`: the node that cloudless has chosen for the project's host paths and external volumes, if any.
    """

    name: str = ""
    origins: tuple[Origin, ...] = ()
    images: Mapping[str, str] = field(default_factory=dict)
    claims: Mapping[str, str] = field(default_factory=dict)
    volumes: frozenset[str] = frozenset()
    folders: frozenset[str] = frozenset()
    bind_mounts: BindMounts | None = None
    removed_bind_mounts: Mapping[str, BindMounts] = field(default_factory=dict)
    host_path_node: str = ""

    def add_origin(self, origin: Origin) -> ProjectRecord:
        """Return a copy of the project record that lists `origin` as the location from which the project was last
        deployed.

        The most recent git origin is never evicted.
        """
        origins = list(dict.fromkeys((origin, *self.origins)))
        repository = next((known for known in origins if known.remotes), origin)
        return replace(self, origins=tuple(dict.fromkeys((*origins[: ORIGINS_MAX - 1], repository))))

    def rename(self, name: str) -> ProjectRecord:
        """Return a copy of the record with a new project name.

        Default volume names start with the project name, so they are renamed too.
        """
        prefix = f"{self.name}_"
        claims = {
            f"{name}_{volume.removeprefix(prefix)}" if self.name and volume.startswith(prefix) else volume: claim
            for volume, claim in self.claims.items()
        }
        return replace(self, name=name, claims=claims)


def encode_record(record: ProjectRecord) -> bytes:
    # User-chosen names are never JSON keys: viewers would get the value of a key such as "shop_secrets" redacted.
    document: dict[str, Any] = {
        "name": record.name,
        "origins": [asdict(origin) for origin in record.origins],
        "services": [{"name": name, "image": image} for name, image in sorted(record.images.items())],
        "claims": [{"name": name, "claim": claim} for name, claim in sorted(record.claims.items())],
        "volumes": sorted(record.volumes),
        "folders": sorted(record.folders),
    }
    if record.bind_mounts is not None:
        document["bindMounts"] = asdict(record.bind_mounts)
    if removed := sorted(record.removed_bind_mounts.items()):
        document["removedBindMounts"] = [{"service": service, **asdict(checkout)} for service, checkout in removed]
    if record.host_path_node:
        document["hostPathNode"] = record.host_path_node
    return json.dumps(document, indent=1).encode()


def decode_record(value: bytes) -> ProjectRecord | None:
    """Return the record that a config contains, or None if the config is not a valid record."""
    try:
        document = json.loads(value)
        return ProjectRecord(
            name=document["name"],
            origins=tuple(map(_decode_origin, document["origins"])),
            images={service["name"]: service["image"] for service in document["services"]},
            claims={volume["name"]: volume["claim"] for volume in document["claims"]},
            volumes=frozenset(document["volumes"]),
            folders=frozenset(document["folders"]),
            bind_mounts=decode_bind_mounts(document["bindMounts"]) if "bindMounts" in document else None,
            removed_bind_mounts={
                entry["service"]: decode_bind_mounts(entry) for entry in document.get("removedBindMounts", ())
            },
            host_path_node=str(document.get("hostPathNode", "")),
        )
    except (ValueError, KeyError, TypeError, RecursionError):
        return None


def _decode_origin(document: dict[str, Any]) -> Origin:
    values = {attribute.name: document[attribute.name] for attribute in fields(Origin)}
    return Origin(**{**values, "remotes": tuple(values["remotes"])})
