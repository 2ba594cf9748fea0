"""Convert a service's volumes and bind mounts.

::

    named volume                 a claim in the namespace; all services that mount it share a node (see `claims`)
    named volume of type tmpfs   a tmpfs mount (see `tmpfs`)
    named volume with a driver   a network drive (see `network_drives`)
    anonymous volume             a persistent volume per replica, because Compose preserves it across updates
    local path, read-only        a pushed folder, available on any node
    local path, writable         a claim that is populated from a pushed folder
    local path, with bind mounts hostPath on the node that has the project's checkout (see `bind_mounts`)
    path on a node               hostPath (see `local_paths`)
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from posixpath import basename, normpath
from typing import Any

from cloudless.core import feature_gates
from cloudless.core.compose.convert.bind_mounts import BindMountConverter
from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.inputs_and_outputs import (
    DeploymentFacts,
    Folder,
    NamedVolume,
    PathKind,
    Prerequisites,
)
from cloudless.core.compose.convert.local_paths import (
    LocalPaths,
    describe_missing_path,
    find_bound_path,
    is_system_path,
)
from cloudless.core.compose.convert.manifest_draft import DOCKER_VOLUME_PREFIX, ManifestDraft
from cloudless.core.compose.convert.network_drives import convert_drive
from cloudless.core.compose.convert.placement import is_global
from cloudless.core.compose.convert.tmpfs import convert_tmpfs_mount, convert_tmpfs_volume, is_tmpfs_volume
from cloudless.core.compose.convert.volume_protection import read_protection
from cloudless.core.compose.names import PART_LENGTH_MAX, to_hashed_name, to_object_name
from cloudless.core.compose.volume_claims import assign_claims
from cloudless.core.volumes.database_server_identity import starts_database_server

Fields = dict[str, Any]

_GLOBAL_SERVICE_ERROR = (
    "a global service cannot mount a volume that is stored on a single node; use an absolute path, or add "
    ":ro to mount local files read-only"
)
COPIED_NOTE = "the path is copied to the cluster, so the service gets your changes only with the next `cloudless up`"


class MountConverter:
    """Converts the mounts of a project's services, and records the folders and volumes that they require."""

    def __init__(self, root: ComposeSetting, facts: DeploymentFacts, prerequisites: Prerequisites) -> None:
        self._root = root
        self._facts = facts
        self._prerequisites = prerequisites
        self._paths = LocalPaths(root.report.project, facts)
        self._binds = facts.bind_mounts and BindMountConverter(facts.bind_mounts, self._paths, facts, prerequisites)
        self._claims = assign_claims(root.report.project, facts.volumes, facts.claims)
        self._used: set[str] = set()
        references = (reference for service in root["services"] for reference in service["volumes_from"])
        self._volumes_from_sources = {reference.value.partition(":")[0] for reference in references}

    def convert(self, draft: ManifestDraft) -> None:
        for mount in draft["volumes"]:
            if mount["type"].value == "tmpfs":
                convert_tmpfs_mount(draft, mount)
            elif (fields := self._find_fields(draft, mount)) is not None:
                _add_volume(draft, mount, self._build_entry(draft, mount, fields))
        if is_global(draft):
            _check_global_database(draft, self._facts)

    def mark_unused(self) -> None:
        for declared in self._root["volumes"]:
            if declared.key not in self._used:
                declared.mark_no_effect("no service mounts this volume")

    def _build_entry(self, draft: ManifestDraft, mount: ComposeSetting, fields: Fields) -> Fields:
        target, volume = normpath(mount.value["target"]), mount["volume"]
        optional = {
            "readOnly": mount["read_only"].value,
            "subPath": volume["subpath"].value,
            "noCopy": volume["nocopy"].value,
            "propagation": mount["bind"]["propagation"].value if "hostPath" in fields else None,
            "shared": _read_shared(mount, fields),
            "protect": read_protection(mount, is_persistent=bool(fields.get("persistent"))),
        }
        entry = {"name": to_hashed_name(target, PART_LENGTH_MAX), "mountPath": target, **fields}
        entry = {key: value for key, value in (entry | {k: v for k, v in optional.items() if v}).items() if value}
        if not _is_drive(fields):
            return entry
        namespace = self._facts.namespace or to_object_name(self._root.report.project.name)
        return convert_drive(draft, mount, entry, self._facts, namespace)

    def _find_fields(self, draft: ManifestDraft, mount: ComposeSetting) -> Fields | None:
        kind, source = mount["type"], mount["source"]
        if kind.value == "bind":
            return self._convert_path(draft, mount, normpath(source.value))
        if kind.value != "volume":
            kind.reject("must be `volume`, `bind` or `tmpfs`")
            return None
        if source.value:
            declared = self._root["volumes"][source.value]
            fields = self._convert_named(draft, mount, declared)
            protection = read_protection(declared, is_persistent=bool(fields and fields.get("persistent")))
            return fields | {"protect": protection} if fields and protection else fields
        if draft.service.key in self._volumes_from_sources:
            return {"persistent": True, "claim": to_hashed_name(f"{draft.name}{mount.value['target']}")}
        return {"persistent": draft.spec.get("mode") != "PER_NODE"}

    def _convert_named(self, draft: ManifestDraft, mount: ComposeSetting, declared: ComposeSetting) -> Fields | None:
        self._used.add(declared.key)
        driver, options, external, name = (declared[key] for key in ("driver", "driver_opts", "external", "name"))
        declared["labels"].mark_no_effect("volume labels are ignored, because they only apply to Docker volumes")
        for setting in (driver, options, external):
            setting.accept("this setting is used to choose the storage location of the volume")
        in_project = "the volume name is scoped to this project, so other projects cannot share the volume by name"
        name.accept(
            "for an external volume, `name` is the name of an existing Docker volume" if external.value else in_project
        )
        if path := find_bound_path(declared.value):
            return self._convert_path(draft, mount, normpath(path))
        if external.value:
            draft.node_mounts.append((mount["source"], f"{DOCKER_VOLUME_PREFIX}{name.value}"))
            return {"volumeName": name.value or declared.key}
        if is_tmpfs_volume(declared):
            convert_tmpfs_volume(draft, mount, declared)
            return None
        if options.value or driver.value not in (None, "local"):
            return {"driver": driver.value or "local", "driverOptions": options.value or {}}
        # With --ignore, the volume is identified by its key.
        docker_name = name.value or declared.key
        claim = self._claims.get(name.value) or to_object_name(declared.key)
        named_volume = NamedVolume(claim=claim, docker_name=docker_name)
        if self._prerequisites.volumes.setdefault(claim, named_volume) != named_volume:
            declared.reject(f"this volume and another volume both map to the claim name {claim}; rename one of them")
        return {"persistent": True, "claim": claim}

    def _convert_path(self, draft: ManifestDraft, mount: ComposeSetting, path: str) -> Fields | None:
        if not self._paths.is_uploaded(path):
            if not is_system_path(path):
                draft.node_mounts.append((mount["source"], path))
            elif basename(path) == "docker.sock":
                mount["source"].mark_different(
                    "the Docker socket lists only the local node's containers, and their names differ from the "
                    "Docker Compose names. Unless you set `hostname`, this service's host name is its container ID"
                )
            return {"hostPath": path}
        if self._binds and (host_path := self._binds.convert(draft, mount, path)):
            return {"hostPath": host_path}
        return self._convert_copy(mount, path)

    def _convert_copy(self, mount: ComposeSetting, path: str) -> Fields:
        source = self._paths.find_source(path)
        if problem := self._check_local_path(mount, path, source.folder):
            mount["source"].reject(problem)
        name = source.folder.name
        is_new = name not in self._facts.pushed_folders and name not in self._facts.volumes
        self._prerequisites.folders[name] = replace(source.folder, is_new=is_new)
        fields: Fields = {"folder": name} | ({"subPath": source.sub_path} if source.sub_path else {})
        if source.is_retained:
            mount["source"].mark_different(f"this path still uses the existing volume {name} and its data")
        elif separate_paths := self._paths.list_separate_subpaths(path):
            mount["source"].mark_different(
                f"this mount does not include the subpaths {', '.join(separate_paths)}, which are stored in separate "
                "volumes; add a mount for each subpath"
            )
        elif is_new and source.folder.is_file and source.is_persistent and not mount["read_only"].value:
            mount["source"].mark_different(
                "the file is writable, so the service stays on one node, and by default stops before each update; "
                "add :ro if the service only reads the file"
            )
        if is_new and self._facts.preview is None:  # A preview always uses copies.
            mount["source"].mark_different(COPIED_NOTE)
        return fields | ({"persistent": True, "claim": name} if source.is_persistent else {})

    def _check_local_path(self, mount: ComposeSetting, path: str, folder: Folder) -> str:
        """Return the reason why a local path cannot be uploaded, or "" if it can."""
        kind = self._facts.paths.get(path)
        if kind is PathKind.OTHER:
            return f"the path {path} cannot be uploaded to a node because it is a {kind.value}"
        if kind is not None or folder.name in self._facts.pushed_folders:
            return ""
        if folder.is_file:
            return f"the file {path} is missing, and its data is in volume {folder.name}; restore the file"
        if problem := describe_missing_path(mount, path):
            return problem
        if folder.name not in self._facts.volumes:
            mount["source"].mark_different(
                f"the path {path} is missing, so an empty directory is mounted, as in Docker", subject=path
            )
        return ""


def convert_volumes_from(draft: ManifestDraft, drafts: Mapping[str, ManifestDraft]) -> None:
    """Copy the volumes of the services listed in `volumes_from`. Their mounts must already be converted."""
    for setting in draft["volumes_from"]:
        name, _, mode = setting.value.partition(":")
        if name not in drafts:
            setting.reject("must refer to a service in the project")
            continue
        mounted_paths = {mount["mountPath"] for mount in draft.spec.get("volumes", ())}
        for volume in drafts[name].spec.get("volumes", ()):
            if volume["mountPath"] not in mounted_paths:
                draft.add("volumes", volume | ({"readOnly": True} if mode == "ro" else {}), setting)
        if selector := drafts[name].spec.get("placement", {}).get("nodeSelector"):
            draft.put("placement.nodeSelector", selector)
        draft.bound_paths += drafts[name].bound_paths
        setting.accept(f"the volumes of service {name} are also mounted in this service")


def _check_global_database(draft: ManifestDraft, facts: DeploymentFacts) -> None:
    """Reject a database in a global service if its data would not survive an update."""
    argv = (*draft.spec.get("command", ()), *draft.spec.get("args", ()))
    if not starts_database_server(str(draft.spec.get("image", "")), argv):
        return
    mounts = [mount for mount in draft["volumes"] if not mount["read_only"].value]
    for mount in mounts:
        if mount["type"].value == "volume" and not mount["source"].value:
            mount["target"].reject(
                "a global service gets an empty anonymous volume with every update; remove this mount, so that the "
                "image's VOLUME paths are kept on each node, or mount an absolute path"
            )
    if not (mounts or draft["tmpfs"] or facts.supports(feature_gates.SAFE_DEFAULTS)):
        draft["image"].reject(
            "the database of a global service would lose its data with every update; mount an absolute path, or run "
            "`cloudless cluster upgrade --finish`"
        )


def _is_drive(fields: Fields) -> bool:
    return "driver" in fields or "volumeName" in fields


def _add_volume(draft: ManifestDraft, mount: ComposeSetting, entry: Fields) -> None:
    bind, volume = mount["bind"], mount["volume"]
    if entry.get("persistent") and draft.spec.get("mode") == "PER_NODE":
        mount["source"].reject(_GLOBAL_SERVICE_ERROR)
    consumed = [mount[key] for key in ("type", "source", "target", "read_only")]
    draft.add("volumes", entry, *consumed, volume["subpath"], volume["nocopy"], bind["create_host_path"])
    bind["propagation"].accept(
        "mount propagation applies only to host paths; it has no effect on uploaded folders, which contain no "
        "nested mounts"
    )
    mount["consistency"].mark_no_effect("this setting has no effect on Linux")
    if "hostPath" in entry:
        bind["selinux"].mark_different(
            "host paths are not relabeled; on nodes with SELinux, run `chcon -R -t container_file_t PATH`"
        )
    elif bind["selinux"].value == "Z":
        bind["selinux"].mark_different("on nodes with SELinux, the files get the shared label, as with `z`")
    else:
        bind["selinux"].accept("on nodes with SELinux, volumes and uploaded folders are always relabeled")


def _read_shared(mount: ComposeSetting, fields: Fields) -> bool:
    """Return whether a volume is marked as writable by several tasks with `x-cloudless: {shared: true}`."""
    extension = mount["x-cloudless"]
    shared = extension["shared"]
    if extension and not isinstance(extension.value, Mapping):
        extension.reject("must be a mapping such as {shared: true}")
    elif shared and not isinstance(shared.value, bool):
        shared.reject("must be true or false")
    elif fields.get("persistent") or _is_drive(fields):
        shared.accept("`shared: true` allows multiple containers to write to the volume")
        return bool(shared.value)
    else:
        shared.mark_no_effect("this setting has no effect, because it only applies to named and anonymous volumes")
    return False
