"""The smaller values that can be written in two ways, each read into the long one."""

from __future__ import annotations

import re
from dataclasses import replace

from cloudless.core.compose.resolve.amounts import device_count
from cloudless.core.compose.resolve.shapes import (
    Context,
    Shape,
    flag,
    integer,
    list_of,
    local_path,
    mapping_of,
    misfit,
    pairs,
    record,
    text,
)
from cloudless.core.compose.resolve.tree import Node

_REMOTE = re.compile(r"[a-zA-Z][a-zA-Z0-9+.-]*://|git@|github\.com/")
_BOUNDS = record({"soft": integer, "hard": integer}, needs=("soft", "hard"))
_REQUEST = record(
    {
        "capabilities": list_of(text),
        "count": device_count,
        "device_ids": list_of(text),
        "driver": text,
        "options": pairs(),
    }
)


def is_remote(path: str) -> bool:
    return bool(_REMOTE.match(path))


def names_or_mapping(shape: Shape, **implied: object) -> Shape:
    """A mapping by name, or a list of names, each of which stands for `implied`."""

    def read(node: Node, context: Context) -> Node:
        if not isinstance(node.value, list | dict):
            raise misfit(node, "a list of names, or a mapping by name")
        if isinstance(node.value, dict):
            return mapping_of(shape)(node, context)
        names = list_of(text)(node, context).items
        return node.having({one.value: one.spell_out(**implied) if implied else one.part(None) for one in names})

    return read


def build_context(node: Node, context: Context) -> Node:
    written = text(node, context).value
    return node if is_remote(written) or written.startswith("service:") else local_path(node, context)


def ssh_keys(node: Node, context: Context) -> Node:
    """A list of `default` and `ID=PATH`."""
    keys = pairs(local_path)(node, context).entries.items()
    return node.having([key.part(f"{name}={key.value}" if key.value else name) for name, key in keys])


def extra_hosts(node: Node, context: Context) -> Node:
    """A list of `NAME=ADDRESS`."""
    if not isinstance(node.value, dict):
        return list_of(_host)(node, context)
    hosts = mapping_of(list_of(text, or_one=True))(node, context).entries.items()
    return node.having([one.part(_join_host(name, one.value)) for name, host in hosts for one in host.items])


def ulimit(node: Node, context: Context) -> Node:
    return _BOUNDS(node, context) if isinstance(node.value, dict) else integer(node, context)


def device_request(node: Node, context: Context) -> Node:
    read = _REQUEST(node, context)
    if "count" in read and "device_ids" in read:
        raise ValueError("has both count and device_ids: keep one")
    return read if "device_ids" in read else read.with_defaults(count=-1)


def gpus(node: Node, context: Context) -> Node:
    if node.value == "all":
        return node.having([node.part({"count": node.part(-1)})])
    if not isinstance(node.value, list):
        raise ValueError("must be all, or a list of mappings with driver and count")
    return list_of(device_request)(node, context)


def pull_policy(node: Node, context: Context) -> Node:
    return node.having("missing") if text(node, context).value == "if_not_present" else node


def declaration(fields: dict[str, Shape]) -> Shape:
    """A network, volume, secret or config. `external: {name: N}` is older for `external: true` and `name: N`."""
    shape = record({**fields, "name": text, "external": flag, "labels": pairs()})

    def read(node: Node, context: Context) -> Node:
        external = node["external"]
        if "name" in external:
            if node["name"].value not in (None, external["name"].value):
                raise ValueError("has two names: keep name, and write `external: true`")
            node = node.put("name", external["name"])
        if isinstance(external.value, dict):
            node = node.put("external", external.having(True))
        return shape(replace(node, value={}) if node.value is None else node, context)

    return read


def _host(node: Node, context: Context) -> Node:
    written = text(node, context).value
    name, _, address = written.partition("=" if "=" in written else ":")
    if not name or not address:
        raise ValueError("must be NAME=ADDRESS")
    return node.having(_join_host(name, address))


def _join_host(name: str, address: str) -> str:
    return f"{name}={address.removeprefix('[').removesuffix(']')}"
