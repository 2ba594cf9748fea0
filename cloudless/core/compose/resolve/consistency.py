"""What must hold between the parts of a project. Only the services that are switched on are looked at."""

from __future__ import annotations

import difflib
from collections.abc import Iterator, Sequence

from cloudless.core.compose.project import KeyPath
from cloudless.core.compose.resolve.findings import Findings
from cloudless.core.compose.resolve.tree import NOWHERE, Node

Fault = tuple[KeyPath, Node, str]

_SAID_TWICE = {
    "scale": ("replicas",),
    "cpus": ("resources", "limits", "cpus"),
    "mem_limit": ("resources", "limits", "memory"),
    "mem_reservation": ("resources", "reservations", "memory"),
    "pids_limit": ("resources", "limits", "pids"),
}
"""Keys of a service, and where `deploy` has the same."""
_ORIGINS = {"secrets": ("file", "environment"), "configs": ("file", "environment", "content")}


def check_consistency(document: Node, disabled: Sequence[str], findings: Findings) -> None:
    services = document["services"]
    for name, service in services.entries.items():
        faults = (
            *_check_settings(service),
            *_check_uses(service, document),
            *_check_awaited(service, services, disabled),
        )
        for path, node, words in faults:
            findings.refuse(service.place if node.place == NOWHERE else node.place, ("services", name, *path), words)
    for path, node, words in (*_check_resources(document), *_check_container_names(services), *_check_cycles(services)):
        findings.refuse(node.place, path, words)


def suggest(name: str, known: Sequence[str]) -> str:
    return "".join(f"; did you mean {one}?" for one in difflib.get_close_matches(name, known, 1, 0.75))


def _check_settings(service: Node) -> Iterator[Fault]:
    if not any(key in service for key in ("image", "build", "provider")):
        yield (), service, "has neither image nor build: give it one"
    if "dockerfile" in service["build"] and "dockerfile_inline" in service["build"]:
        yield ("build",), service["build"]["dockerfile"], "has both dockerfile and dockerfile_inline: keep one"
    if "network_mode" in service and "networks" in service:
        yield ("network_mode",), service["network_mode"], "does not go with networks: keep one"
    for key, path in _SAID_TWICE.items():
        other = service["deploy"]
        for part in path:
            other = other[part]
        if service[key].value not in (None, 0, "0") and other.value not in (None, service[key].value):
            yield (key,), service[key], f"differs from deploy.{'.'.join(path)}: keep one"
    if "container_name" in service and (service["scale"].value or service["deploy"]["replicas"].value or 1) > 1:
        yield ("container_name",), service["container_name"], "names one container, and there are several: take it out"
    mounted = [mount["target"].value for mount in service["volumes"].items]
    for index, tmpfs in enumerate(service["tmpfs"].items):
        if (target := tmpfs.value.partition(":")[0]) in mounted:
            yield ("tmpfs", index), tmpfs, "is at a path where something else is mounted: keep one"
        mounted.append(target)


def _check_uses(service: Node, document: Node) -> Iterator[Fault]:
    for path, kind, name, node in _list_uses(service):
        if name not in document[kind]:
            near = suggest(name, list(document[kind].entries))
            words = f"names {_show(name, node)}, which is not declared: add it to `{kind}:` at the top of the file"
            yield path[:-1] if _is_filled_in(node) else path, node, words + near


def _list_uses(service: Node) -> Iterator[tuple[KeyPath, str, str, Node]]:
    for name, node in service["networks"].entries.items():
        yield ("networks", name), "networks", name, node
    for index, mount in enumerate(service["volumes"].items):
        if mount["type"].value == "volume" and "source" in mount:
            yield ("volumes", index), "volumes", mount["source"].value, mount["source"]
    for path, uses in ((("secrets",), service), (("configs",), service), (("build", "secrets"), service["build"])):
        for index, use in enumerate(uses[path[-1]].items):
            yield (*path, index), path[-1], use["source"].value, use["source"]


def _check_awaited(service: Node, services: Node, disabled: Sequence[str]) -> Iterator[Fault]:
    for name, awaited in service["depends_on"].entries.items():
        named = f"names {_show(name, awaited)}"
        if name in disabled and awaited["required"].value:
            cure = "switch one on with --profile, or give this one `required: false`"
            yield ("depends_on",), awaited, f"{named}, none of whose profiles is on: {cure}"
        elif name not in disabled and name not in services:
            near = suggest(name, list(services.entries))
            yield ("depends_on",), awaited, f"{named}, which is no service of the project{near or ': check the name'}"


def _check_resources(document: Node) -> Iterator[Fault]:
    for kind, origins in _ORIGINS.items():
        for name, declared in document[kind].entries.items():
            said = sum(key in declared for key in origins)
            if said > 1 or not (said or declared["external"].value or "driver" in declared):
                yield (kind, name), declared, f"needs exactly one of {', '.join(origins)} and external"
    for name, volume in document["volumes"].entries.items():
        if volume["external"].value and (own := [key for key in ("driver", "driver_opts", "labels") if key in volume]):
            yield ("volumes", name), volume, f"is external, so it is not made here: take out {' and '.join(own)}"


def _check_container_names(services: Node) -> Iterator[Fault]:
    owners: dict[str, str] = {}
    for name, service in services.entries.items():
        node = service["container_name"]
        if node.value and (owner := owners.setdefault(node.value, name)) != name:
            yield ("services", name, "container_name"), node, f"is that of {owner} too: rename one"


def _check_cycles(services: Node) -> Iterator[Fault]:
    """Take away the services that can start, until none can: the rest leads into a circle."""
    waiting = {name: list(service["depends_on"].entries) for name, service in services.entries.items()}
    while free := [name for name, awaited in waiting.items() if not any(one in waiting for one in awaited)]:
        for name in free:
            del waiting[name]
    if waiting:
        trail = [next(iter(waiting))]
        while trail[-1] not in trail[:-1]:
            trail.append(next(one for one in waiting[trail[-1]] if one in waiting))
        circle = trail[trail.index(trail[-1]) :]
        words = f"goes in a circle, {' -> '.join(circle)}: take one dependency out"
        yield ("services", circle[0], "depends_on"), services[circle[0]]["depends_on"][circle[1]], words


def _is_filled_in(node: Node) -> bool:
    return "$" in node.written


def _show(name: str, node: Node) -> str:
    return node.written if _is_filled_in(node) else name
