"""Find out what a conversion has to know: of this machine's files, of its Docker, and of the cluster."""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from cloudless.adapters.host.procfs import boot_id
from cloudless.cli.compose import docker
from cloudless.cli.compose.choice import Choice
from cloudless.core.compose.convert.local_paths import list_local_paths
from cloudless.core.compose.convert.placement import NODE_LABEL
from cloudless.core.compose.convert.traefik.labels import PREFIX
from cloudless.core.compose.convert.values import Facts, PathKind
from cloudless.core.compose.project import Project

if TYPE_CHECKING:
    from cloudless.cli.compose.deployed import Deployed
    from cloudless.rpc.v1.node_pb2 import Node


def observe_files(choice: Choice, project: Project) -> Facts:
    """Return what is known without a cluster and without Docker."""
    kinds = {path: _find_kind(path) for path in list_local_paths(project)}
    return Facts(
        namespace=choice.name_namespace(project),
        ignored=choice.ignored,
        moved_ports=choice.moved_ports,
        paths={path: kind for path, kind in kinds.items() if kind is not None},
        home=os.path.expanduser("~"),
    )


def add_nodes(facts: Facts, project: Project, deployed: Deployed, nodes: Sequence[Node]) -> Facts:
    """Add where the services' absolute paths are, and whether ports can be published."""
    here = find_own_node(nodes) or (nodes[0].id if len(nodes) == 1 else "")
    held = {name: one.record.spec.placement.node_selector.get(NODE_LABEL) for name, one in deployed.services.items()}
    chosen = {service: held.get(service) or here for service in project.document.get("services", {})}
    return replace(
        facts,
        nodes={service: node for service, node in chosen.items() if node},
        publishes=not nodes or not all(one.info.network.plain for one in nodes),
    )


def add_image_ports(facts: Facts, project: Project, deployed: Deployed, unbuilt: Sequence[str]) -> Facts:
    """Add the ports of the images that a route may lead to, but of the services that are yet to be built."""
    ports = {service: found for service, found in _list_image_ports(project, deployed) if service not in unbuilt}
    return replace(facts, image_ports=ports)


def _list_image_ports(project: Project, deployed: Deployed) -> Iterator[tuple[str, tuple[int, ...]]]:
    for name, service in project.document.get("services", {}).items():
        labels = (*(service.get("labels") or ()), *((service.get("deploy") or {}).get("labels") or ()))
        if not any(label.lower().startswith(PREFIX) for label in labels):
            continue
        if image := docker.find_image(service.get("image") or f"{project.name}-{name}".lower()):
            exposed = (one.partition("/") for one in image["Config"].get("ExposedPorts") or ())
            yield (
                name,
                tuple(sorted(int(number) for number, _, kind in exposed if kind != "udp" and number.isdecimal())),
            )
        elif name in deployed.services:  # from a machine without the image, a route stays where it leads
            spec = deployed.services[name].record.spec
            routed = {route.port for route in spec.service.routes}
            if numbers := tuple(one.container_port or one.host_port for one in spec.ports if one.name in routed):
                yield name, numbers


def find_own_node(nodes: Sequence[Node]) -> str:
    """Return the node that this machine is; of several, as in a test cluster, one that can run containers."""
    with suppress(OSError):
        booted = boot_id()
        own = [one for one in nodes if one.info.boot_id == booted]
        if own:
            return min(own, key=lambda one: ("docker" not in one.info.executors, one.phase != "READY", one.id)).id
    return ""


def _find_kind(path: str) -> PathKind | None:
    try:
        mode = os.stat(path).st_mode
    except (FileNotFoundError, NotADirectoryError):
        return None
    except OSError:
        # Taken for missing, it would begin empty. If it is to be sent, the push says what is wrong.
        return PathKind.DIRECTORY
    return PathKind.FILE if stat.S_ISREG(mode) else PathKind.DIRECTORY if stat.S_ISDIR(mode) else PathKind.OTHER
