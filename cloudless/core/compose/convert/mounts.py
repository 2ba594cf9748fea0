"""What a service has mounted.

::

    named volume                 a claim of the namespace, on the node of all that mount it; see `claims`
    anonymous volume             a persistent volume of each replica, as Compose keeps it over an update
    local path, read-only        a pushed folder, on any node
    local path, writable         a claim that is filled from a pushed folder
    path of a node               hostPath; see `local_paths`
"""

from __future__ import annotations

from collections.abc import Mapping
from posixpath import basename, normpath
from typing import Any

from cloudless.core.compose.claims import assign_claims
from cloudless.core.compose.convert.draft import Draft
from cloudless.core.compose.convert.ledger import Line
from cloudless.core.compose.convert.local_paths import LocalPaths, find_bound_path, is_of_system
from cloudless.core.compose.convert.placement import NODE_LABEL, is_placed
from cloudless.core.compose.convert.values import Facts, KeptVolume, Needs, PathKind
from cloudless.core.compose.names import PART_LENGTH_MAX, name_object, name_path

Fields = dict[str, Any]

_ONE_NODE = "is on the disk of one node, which a global service cannot mount: use an absolute path, or :ro for files"
_WHICH_NODE = "say which by `deploy: {placement: {constraints: [node.id == NODE]}}`"


class Mounts:
    """Converts the mounts of a project's services, and notes in `needs` what they take."""

    def __init__(self, top: Line, facts: Facts, needs: Needs) -> None:
        self._top = top
        self._facts = facts
        self._needs = needs
        self._paths = LocalPaths(top.ledger.project, facts)
        self._claims = assign_claims(top.ledger.project, facts.volumes, facts.claims)
        self._used: set[str] = set()
        lenders = (one for service in top["services"] for one in service["volumes_from"])
        self._lenders = {one.value.partition(":")[0] for one in lenders}

    def convert(self, draft: Draft) -> None:
        for mount in draft["volumes"]:
            if mount["type"].value == "tmpfs":
                _convert_tmpfs(draft, mount)
            elif (fields := self._find_fields(draft, mount)) is not None:
                _add_volume(draft, mount, fields)

    def pass_over_unused(self) -> None:
        for declared in self._top["volumes"]:
            if declared.key not in self._used:
                declared.pass_over("no service mounts it")

    def _find_fields(self, draft: Draft, mount: Line) -> Fields | None:
        kind, source = mount["type"], mount["source"]
        if kind.value == "bind":
            return self._convert_path(draft, mount, normpath(source.value))
        if kind.value != "volume":
            kind.refuse("must be volume, bind or tmpfs")
            return None
        if source.value:
            return self._convert_named(draft, mount, self._top["volumes"][source.value])
        if draft.service.key in self._lenders:
            return {"persistent": True, "claim": name_path(f"{draft.name}{mount.value['target']}")}
        return {"persistent": draft.spec.get("mode") != "PER_NODE"}

    def _convert_named(self, draft: Draft, mount: Line, declared: Line) -> Fields | None:
        self._used.add(declared.key)
        driver, options, external, name = (declared[key] for key in ("driver", "driver_opts", "external", "name"))
        declared["labels"].pass_over("concerns only Docker's own list of volumes")
        for line in (driver, options, external):
            line.honour("says where the volume's data are")
        in_project = "identifies the volume within the project; other projects cannot share it"
        name.honour("is the name of Docker's volume" if external.value else in_project)
        if path := find_bound_path(declared.value):
            return self._convert_path(draft, mount, normpath(path))
        if external.value:
            self._keep_on_node(draft, mount, f"Docker's volume {name.value}")
            return {"volumeName": name.value or declared.key, "shared": True}
        if (options.value or {}).get("type") == "tmpfs":
            options.refuse("is not supported: a volume in memory is not shared; use the service's tmpfs")
            return None
        if options.value or driver.value not in (None, "local"):
            return {"driver": driver.value or "local", "driverOptions": options.value or {}, "shared": True}
        # With --ignore, the volume is identified by its key.
        docker_name = name.value or declared.key
        claim = self._claims.get(name.value) or name_object(declared.key)
        kept = KeptVolume(claim=claim, docker_name=docker_name)
        if self._needs.volumes.setdefault(claim, kept) != kept:
            declared.refuse(f"would be called {claim}, as another volume is: rename one")
        return {"persistent": True, "claim": claim}

    def _convert_path(self, draft: Draft, mount: Line, path: str) -> Fields | None:
        if not self._paths.is_sent(path):
            if not is_of_system(path):
                self._keep_on_node(draft, mount, path)
            elif basename(path) == "docker.sock":
                mount["source"].differ("shows the containers of one node only, under the cluster's names for them")
            return {"hostPath": path}
        source = self._paths.find_source(path)
        if fault := self._find_fault(mount, path, is_pushed=source.folder.name in self._facts.pushed_folders):
            mount["source"].refuse(fault)
        self._needs.folders[source.folder.name] = source.folder
        fields: Fields = {"folder": source.folder.name} | ({"subPath": source.sub_path} if source.sub_path else {})
        if source.is_left:
            mount["source"].differ(
                f"stays in volume {source.folder.name}, with its data; to do without them, delete that after `down`"
            )
        elif apart := self._paths.list_apart(path):
            mount["source"].differ(f"does not show what services write to {', '.join(apart)}: mount that, too")
        elif source.folder.is_file and source.kept and not mount["read_only"].value:
            mount["source"].differ(
                "may be written, so it stays on one node with its service; with :ro any node will do"
            )
        return fields | ({"persistent": True, "claim": source.folder.name} if source.kept else {})

    def _find_fault(self, mount: Line, path: str, *, is_pushed: bool) -> str:
        """Return why a path cannot be sent. Compose mounts an empty directory for a missing one, whatever was meant."""
        kind = self._facts.paths.get(path)
        if kind is PathKind.OTHER:
            return f"names {path}, a {kind.value}, which cannot be sent to a node"
        if kind is not None or is_pushed:
            return ""
        creates = mount["type"].value != "bind" or (mount["bind"] and mount["bind"].value.get("create_host_path", True))
        if mount["read_only"].value or not creates or "." in basename(path).lstrip("."):
            return f"names {path}, which is missing; if it is to be an empty folder, make it"
        mount["source"].differ(f"names {path}, which is missing: the volume begins empty")
        return ""

    def _keep_on_node(self, draft: Draft, mount: Line, what: str) -> None:
        """Keep a service where something is that only one node has: elsewhere it would find other data, or none."""
        nodes = self._facts.nodes
        if is_placed(draft):
            return
        if nodes is None:
            mount["source"].differ(f"{what} is not sent along: `compose up` keeps the service on the node that has it")
        elif node := nodes.get(draft.service.key):
            draft.put("placement.nodeSelector", {NODE_LABEL: node})
            mount["source"].differ(f"{what} is that of node {node}, where the service stays")
        else:
            mount["source"].refuse(f"{what} is not sent along, and only one node can have it: {_WHICH_NODE}")


def convert_volumes_from(draft: Draft, drafts: Mapping[str, Draft]) -> None:
    """Give a service the volumes of those that it names; theirs are converted."""
    for line in draft["volumes_from"]:
        name, _, mode = line.value.partition(":")
        if name not in drafts:
            line.refuse("must name a service of the project")
            continue
        own = {one["mountPath"] for one in draft.spec.get("volumes", ())}
        for volume in drafts[name].spec.get("volumes", ()):
            if volume["mountPath"] not in own:
                draft.add("volumes", volume | ({"readOnly": True} if mode == "ro" else {}), line)
        if selector := drafts[name].spec.get("placement", {}).get("nodeSelector"):
            draft.put("placement.nodeSelector", selector)
        line.honour(f"it has the volumes of {name}")


def _add_volume(draft: Draft, mount: Line, fields: Fields) -> None:
    target, bind, volume = normpath(mount.value["target"]), mount["bind"], mount["volume"]
    if fields.get("persistent") and draft.spec.get("mode") == "PER_NODE":
        mount["source"].refuse(_ONE_NODE)
    propagation = bind["propagation"].value if "hostPath" in fields else None
    optional = {
        "readOnly": mount["read_only"].value,
        "subPath": volume["subpath"].value,
        "noCopy": volume["nocopy"].value,
        "propagation": propagation,
        "shared": _read_shared(mount, fields),
    }
    entry = {"name": name_path(target, PART_LENGTH_MAX), "mountPath": target, **fields}
    entry = {key: value for key, value in (entry | {k: v for k, v in optional.items() if v}).items() if value}
    read = [mount[key] for key in ("type", "source", "target", "read_only")]
    draft.add("volumes", entry, *read, volume["subpath"], volume["nocopy"], bind["create_host_path"])
    bind["propagation"].honour("holds for a path of the node; a folder that is sent has no mounts within it")
    mount["consistency"].pass_over("has none on Linux")
    bind["selinux"].differ("relabels nothing: on a node with SELinux, label the agent's data directory")


def _read_shared(mount: Line, fields: Fields) -> bool:
    """Return whether `x-cloudless: {shared: true}` allows several tasks to write to a persistent volume."""
    extension = mount["x-cloudless"]
    shared = extension["shared"]
    if extension and not isinstance(extension.value, Mapping):
        extension.refuse("must be a mapping, as in {shared: true}")
    elif shared and not isinstance(shared.value, bool):
        shared.refuse("must be true or false")
    elif fields.get("persistent"):
        shared.honour("allows several tasks to write to the volume")
        return bool(shared.value)
    else:
        shared.pass_over("applies only to volumes that the cluster stores")
    return False


def _convert_tmpfs(draft: Draft, mount: Line) -> None:
    size, mode, read_only = mount["tmpfs"]["size"], mount["tmpfs"]["mode"], mount["read_only"]
    options = [
        *([f"size={size.value}"] if size.value else []),
        *([f"mode={int(mode.value):o}"] if mode.value else []),
        *(["ro"] if read_only.value else []),
    ]
    for line in (mount["type"], mount["target"], size, mode, read_only):
        draft.enter("tmpfs", normpath(mount.value["target"]), ",".join(options), line)
