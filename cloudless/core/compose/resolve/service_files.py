"""Put a service's `env_file` into its `environment`, and its `label_file` into its `labels`.

What the service says itself goes first, then later files before earlier ones.
"""

from __future__ import annotations

from collections.abc import Mapping

from cloudless.core.compose.resolve.dotenv import read_dotenv, read_raw
from cloudless.core.compose.resolve.sources import Sources
from cloudless.core.compose.resolve.tree import Node

_OPTIONAL = "make it, or write it as `{path: …, required: false}`"


def read_service_files(name: str, service: Node, variables: Mapping[str, str], sources: Sources) -> Node:
    said = {key: one.value for key, one in service["environment"].entries.items() if one.value is not None}
    outside = {**said, **variables}
    environment: dict[str, Node] = {}
    for index, entry in enumerate(service["env_file"].items):
        file = entry["path"]
        if entry["required"].value is False and not sources.machine.is_file(file.value):
            continue
        text = sources.read_text(file, ("services", name, "env_file", index), _OPTIONAL) or ""
        if entry["format"].value == "raw":
            environment |= read_raw(text, sources.name(file.value), outside, sources.findings)
        else:
            environment = read_dotenv(text, sources.name(file.value), outside, sources.findings, environment)
    labels: dict[str, Node] = {}
    for index, file in enumerate(service["label_file"].items):
        text = sources.read_text(file, ("services", name, "label_file", index)) or ""
        labels = read_dotenv(text, sources.name(file.value), {}, sources.findings, labels)
    return _lay_under(_lay_under(service, "environment", "env_file", environment), "labels", "label_file", labels)


def _lay_under(service: Node, key: str, files_key: str, found: Mapping[str, Node]) -> Node:
    own = service[key] if key in service else service[files_key].having({})
    return (service.put(key, own.having({**found, **own.entries})) if found else service).without(files_key)
