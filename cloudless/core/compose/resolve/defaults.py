"""What Compose adds to a project, and what it leaves out because it says nothing."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from cloudless.core.compose.resolve.discovery import Scope
from cloudless.core.compose.resolve.schema import RESOURCES
from cloudless.core.compose.resolve.tree import Node

_KEPT_WHOLE = frozenset(
    "additional_contexts annotations args aux_addresses command content driver_opts entrypoint environment labels "
    "options storage_opt sysctls test x-cloudless".split()
)
"""In these an empty text is a value."""
_BY_NAME = ("depends_on", "networks")
_MEANT_EMPTY = ("command", "entrypoint", "content", "bind", "volume", "build", "healthcheck", "restart_policy")


def map_services(document: Node, change: Callable[[str, Node], Node]) -> Node:
    return _map_entries(document, "services", change)


def complete_in_scope(document: Node, scope: Scope) -> Node:
    """Add what depends on the directory and the variables of the project that a service is written in."""

    def inherit(name: str, variable: Node) -> Node:
        return variable.having(scope.variables.get(name)) if variable.value is None else variable

    def complete(_: str, service: Node) -> Node:
        build = service["build"]
        if isinstance(build.value, dict):
            build = _map_entries(build, "args", inherit)
            build = build if build["context"].value else build.put("context", Node(scope.directory))
            service = service.put("build", build)
        return _map_entries(service, "environment", inherit)

    return map_services(document, complete)


def drop_empty(document: Node) -> Node:
    """Leave out empty texts, lists and mappings, as `hostname: ${UNSET}` gives one."""
    for kind in ("services", *RESOURCES):
        document = _map_entries(document, kind, lambda _, one: _drop_empty(one))
    return document


def add_defaults(document: Node, name: str) -> Node:
    """Complete the services, name the resources, and keep only the networks that some service joins."""
    document = map_services(document, _complete_service)
    joined = [network for service in document["services"].entries.values() for network in service["networks"].entries]
    declared = document["networks"].with_defaults(default={}).entries
    networks = document["networks"].having({key: one for key, one in declared.items() if key in joined})
    document = document.put("networks", networks)
    for kind in RESOURCES:
        document = _map_entries(document, kind, lambda key, one: _name_resource(one, key, name))
    return document.without(*(kind for kind in RESOURCES if not document[kind].value))


def _name_resource(resource: Node, key: str, project: str) -> Node:
    return resource.with_defaults(name=key if resource["external"].value else f"{project}_{key}")


def _complete_service(_: str, service: Node) -> Node:
    if not any(key in service for key in ("networks", "network_mode", "provider")):
        service = service.put("networks", Node({"default": Node(None)}))
    if "build" in service:
        build = service["build"]
        args = build["args"].without(*(name for name, one in build["args"].entries.items() if one.value is None))
        build = build.put("args", args) if args.value else build.without("args")
        service = service.put(
            "build", build if "dockerfile_inline" in build else build.with_defaults(dockerfile="Dockerfile")
        )
    if uses := service["secrets"].items:
        placed = [use.with_defaults(target=f"/run/secrets/{use['source'].value}") for use in uses]
        service = service.put("secrets", service["secrets"].having(placed))
    for other, cause, restarts in _list_implied(service):
        if other not in service["depends_on"]:
            implied = cause.spell_out(condition="service_started", restart=restarts or None)
            service = service.put("depends_on", service["depends_on"].put(other, implied))
    return _map_entries(
        service, "depends_on", lambda _, one: one.with_defaults(condition="service_started", required=True)
    )


def _list_implied(service: Node) -> Iterator[tuple[str, Node, bool]]:
    """Yield the services that one needs without `depends_on`, the line that says so, and whether it restarts too."""
    for link in service["links"].items:
        yield link.value.partition(":")[0], link, True
    for key in ("network_mode", "ipc", "pid", "uts"):
        if str(service[key].value).startswith("service:"):
            yield service[key].value.removeprefix("service:"), service[key], True
    for lender in service["volumes_from"].items:
        if not lender.value.startswith("container:"):
            yield lender.value.partition(":")[0], lender, False


def _drop_empty(node: Node) -> Node:
    if isinstance(node.value, list):
        return node.having([_drop_empty(item) for item in node.value if item.value != ""])
    if not isinstance(node.value, dict):
        return node
    kept = {}
    for key, entry in node.value.items():
        if key in _BY_NAME:
            entry = _map_entries(node, key, lambda _, one: _drop_empty(one))[key]
        elif key not in _KEPT_WHOLE and not entry.is_unknown:
            entry = _drop_empty(entry)
        if entry.value not in ("", [], {}) or key in _MEANT_EMPTY or entry.is_unknown:
            kept[key] = entry
    return node.having(kept)


def _map_entries(node: Node, key: str, change: Callable[[str, Node], Node]) -> Node:
    entries = node[key].entries
    return (
        node.put(key, node[key].having({name: change(name, one) for name, one in entries.items()})) if entries else node
    )
