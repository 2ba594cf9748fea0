"""Lay one file over another, or a service over the one that it extends. Both are in their long forms.

::

    mapping                                   merged key by key
    list                                      appended; an item replaces the earlier one for the same thing
    command, entrypoint, healthcheck's test   replaced
    logging                                   replaced if it names another driver
    !override                                 replaced
    !reset                                    taken away
"""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.compose.project import KeyPath
from cloudless.core.compose.resolve.tree import Mark, Node

_REPLACED = ("command", "entrypoint", "test")


def merge(base: Node, over: Node, path: KeyPath = ()) -> Node:
    """Return both as one. The marks of `over` stay, since they also hold against files before `base`."""
    if over.mark in (Mark.RESET, Mark.OVERRIDE):
        return over
    if over.mark is Mark.BLANK or (over.value is None and isinstance(base.value, dict)):
        return base
    if isinstance(base.value, dict) and isinstance(over.value, dict) and not _changes_driver(base, over, path):
        laid = {key: merge(base[key], one, (*path, key)) if key in base else one for key, one in over.value.items()}
        return base.having({**base.value, **laid})
    if isinstance(base.value, list) and isinstance(over.value, list) and path[-1] not in _REPLACED:
        # The very same lines come twice from a file that two others include.
        return base if base.value == over.value else base.having([*base.value, *over.value])
    return over


def settle(node: Node, path: KeyPath = ()) -> Node:
    """Return what is left when nothing comes before: without what is reset, and with one item for each thing."""
    value = node.value
    if isinstance(value, dict):
        value = {key: settle(one, (*path, key)) for key, one in value.items() if one.mark is not Mark.RESET}
    elif isinstance(value, list):
        value = [settle(one, (*path, index)) for index, one in enumerate(value) if one.mark is not Mark.RESET]
        if path[-1] not in _REPLACED and not any(str(key).startswith("x-") for key in path[2:]):
            value = list({_identify(path[-1], one) or index: one for index, one in enumerate(value)}.values())
    return replace(node, value=value, mark=node.mark if node.mark is Mark.BLANK else None)


def _changes_driver(base: Node, over: Node, path: KeyPath) -> bool:
    drivers = (base["driver"].value, over["driver"].value)
    return path[2:] == ("logging",) and all(drivers) and drivers[0] != drivers[1]


def _identify(key: str | int, item: Node) -> str:
    """Return what an item of a list is for; "" if two are never the same."""
    if isinstance(item.value, str):
        return f"={item.value}"
    source, target = item["source"].value, item["target"].value
    match key:
        case "ports":
            address = item["host_ip"].value or "0.0.0.0"
            return f"{address} {item['published'].value} {target} {item['protocol'].value}"
        case "volumes" | "devices" | "configs" if source or target:
            return str(target or f"/{source}")
        case "secrets":
            return str(target or f"/run/secrets/{source}")
        case "env_file":
            return str(item["path"].value)
        case "config":
            return str(item["subnet"].value or "")
    return ""
