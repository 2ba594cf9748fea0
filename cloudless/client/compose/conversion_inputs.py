"""Collect the information that is needed to convert a Compose project to manifests. The information comes from the
local file system, the local Docker and the cluster.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from cloudless.client.compose import docker_cli
from cloudless.client.compose.project_options import ProjectOptions
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts, PathKind
from cloudless.core.compose.convert.local_paths import list_local_paths
from cloudless.core.compose.convert.network_features.route_options import list_page_paths
from cloudless.core.compose.convert.placement import NODE_LABEL
from cloudless.core.compose.convert.traefik.labels import PREFIX
from cloudless.core.compose.project import Project
from cloudless.core.network.error_pages import PAGE_BYTES_MAX

if TYPE_CHECKING:
    from cloudless.client.compose.deployed_project import DeployedProject
    from cloudless.rpc.v1.node_pb2 import Node


def collect_file_facts(choice: ProjectOptions, project: Project) -> DeploymentFacts:
    """Collect the local inputs for converting a Compose project to manifests. They come from the command-line options
    and local files. Neither the cluster nor Docker is queried.
    """
    kinds = {path: _find_kind(path) for path in list_local_paths(project)}
    return DeploymentFacts(
        namespace=choice.resolve_namespace(project),
        ignored=choice.ignored,
        preview=choice.preview_record,
        remapped_ports=choice.moved_ports,
        paths={path: kind for path, kind in kinds.items() if kind is not None},
        programs=frozenset(path for path, kind in kinds.items() if kind is PathKind.FILE and _is_program(path)),
        page_files=_read_pages(path for path in list_page_paths(project) if kinds[path] is PathKind.FILE),
        home=os.path.expanduser("~"),
    )


def add_nodes(
    facts: DeploymentFacts, project: Project, deployed: DeployedProject, nodes: Sequence[Node], local_node: str
) -> DeploymentFacts:
    """Add information about the cluster's nodes to the inputs of the Compose conversion. This includes the node that
    has each service's host paths, and whether the nodes can publish ports.
    """
    default_node = local_node or (nodes[0].id if len(nodes) == 1 else "")
    current_nodes = {
        name: workload.record.spec.placement.node_selector.get(NODE_LABEL)
        for name, workload in deployed.services.items()
    }
    chosen = {service: current_nodes.get(service) or default_node for service in project.document.get("services", {})}
    return replace(
        facts,
        nodes={service: node for service, node in chosen.items() if node},
        can_publish_ports=not nodes or not all(node.info.network.plain for node in nodes),
    )


def add_image_ports(
    facts: DeploymentFacts, project: Project, deployed: DeployedProject, unbuilt: Sequence[str]
) -> DeploymentFacts:
    """Add the exposed ports of each service image to the inputs of the Compose conversion. Only services with routing
    labels are included. Services whose images are not built yet are skipped.
    """
    ports = {service: exposed for service, exposed in _list_image_ports(project, deployed) if service not in unbuilt}
    return replace(facts, image_ports=ports)


def _list_image_ports(project: Project, deployed: DeployedProject) -> Iterator[tuple[str, tuple[int, ...]]]:
    for name, service in project.document.get("services", {}).items():
        labels = (*(service.get("labels") or ()), *((service.get("deploy") or {}).get("labels") or ()))
        if not any(label.lower().startswith(PREFIX) for label in labels):
            continue
        if image := docker_cli.find_image(service.get("image") or f"{project.name}-{name}".lower()):
            exposed = (port.partition("/") for port in image["Config"].get("ExposedPorts") or ())
            yield (
                name,
                tuple(sorted(int(number) for number, _, kind in exposed if kind != "udp" and number.isdecimal())),
            )
        # If this machine does not have the image, the route keeps its current target port.
        elif name in deployed.services:
            spec = deployed.services[name].record.spec
            routed = {route.port for route in spec.service.routes}
            if numbers := tuple(port.container_port or port.host_port for port in spec.ports if port.name in routed):
                yield name, numbers


def _read_pages(paths: Iterable[str]) -> dict[str, bytes]:
    pages = {}
    for path in paths:
        with suppress(OSError), open(path, "rb") as file:
            pages[path] = file.read(PAGE_BYTES_MAX + 1)
    return pages


def _is_program(path: str) -> bool:
    """Check the content as well as the mode, because some file systems report every file as executable."""
    with suppress(OSError), open(path, "rb") as file:
        return bool(os.stat(path).st_mode & stat.S_IXUSR) and file.read(4).startswith((b"#!", b"\x7fELF"))
    return False


def _find_kind(path: str) -> PathKind | None:
    try:
        mode = os.stat(path).st_mode
    except (FileNotFoundError, NotADirectoryError):
        return None
    except OSError:
        # If the path were treated as missing, its volume would start empty. If the path has to be pushed, the push
        # reports the error.
        return PathKind.DIRECTORY
    return PathKind.FILE if stat.S_ISREG(mode) else PathKind.DIRECTORY if stat.S_ISDIR(mode) else PathKind.OTHER
