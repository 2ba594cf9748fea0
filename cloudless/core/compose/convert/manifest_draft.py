"""Build the manifest of a service incrementally, and record which Compose setting produced each field."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from cloudless.core.compose.convert.conversion_report import ComposeSetting
from cloudless.core.compose.convert.list_overlay import list_kept_indexes
from cloudless.core.compose.names import to_object_name

DOCKER_VOLUME_PREFIX = "Docker volume "
"""Distinguishes a Docker volume from a host path in `ManifestDraft.node_mounts`."""


class ManifestDraft:
    """A partially built workload manifest for a Compose service.

    `service` is the service's entry in the Compose project, and `name` is the name of its workload. `node_mounts`
    lists the source setting and the description of each absolute path and Docker volume that exists on only one node.
    `bound_paths` lists the local paths that are mounted directly.
    `inferred_hostname` is the host name of a single replica that refers to itself.
    """

    def __init__(self, service: ComposeSetting) -> None:
        self.service = service
        self.name = to_object_name(service.key)
        self.spec: dict[str, Any] = {}
        self.node_mounts: list[tuple[ComposeSetting, str]] = []
        self.bound_paths: list[str] = []
        self.inferred_hostname = ""
        self.page_sources: dict[str, str] = {}

    def __getitem__(self, key: str) -> ComposeSetting:
        return self.service[key]

    def put(self, field: str, value: object, *settings: ComposeSetting) -> None:
        """Set a manifest field, which is identified by a dotted path such as `resources.limits.cpu`."""
        *parents, name = field.split(".")
        self._ensure_mapping(parents)[name] = value
        _mark_converted(field, settings)

    def copy(self, field: str, setting: ComposeSetting) -> None:
        """Copy the value of a Compose setting to a manifest field if the setting is present."""
        if setting:
            self.put(field, setting.value, setting)

    def add(self, field: str, item: object, *settings: ComposeSetting) -> str:
        """Append an item to a list in the manifest, and return the item's field path. Duplicate items are not added."""
        *parents, name = field.split(".")
        items = self._ensure_mapping(parents).setdefault(name, [])
        if item not in items:
            items.append(item)
        added = f"{field}[{items.index(item)}]"
        _mark_converted(added, settings)
        return added

    def put_entry(self, field: str, key: str, value: object, setting: ComposeSetting) -> None:
        """Set `key` to `value` in the manifest mapping at the dotted path `field`. The key may contain dots."""
        self._ensure_mapping(field.split("."))[key] = value
        _mark_converted(f"{field}.{key}", (setting,))

    def overlay(self, setting: ComposeSetting, parents: tuple[str, ...] = ()) -> None:
        """Merge the manifest fields from a service's `x-cloudless` section into the generated manifest. Mappings are
        merged recursively, lists are merged as in `list_overlay`, and other values are replaced.
        """
        for entry in setting:
            target = self._ensure_mapping(list(parents))
            field, own = ".".join((*parents, entry.key)), target.get(entry.key)
            if isinstance(entry.value, Mapping) and isinstance(own, dict):
                self.overlay(entry, (*parents, entry.key))
                continue
            value = setting.value[entry.key]
            if isinstance(value, list) and isinstance(own, list):
                value = self._merge_list(field, own, value)
            target[entry.key] = value
            _mark_converted(field, (entry,))

    def _merge_list(self, field: str, own: list[Any], added: list[Any]) -> list[Any]:
        kept = list_kept_indexes(field, own, added)
        for index in range(len(own)):
            moved = f"{field}[{kept.index(index)}]" if index in kept else ""
            self.service.report.rename_field(self.service.key, f"{field}[{index}]", moved)
        return [*(own[index] for index in kept), *added]

    def _ensure_mapping(self, names: list[str]) -> dict[str, Any]:
        mapping = self.spec
        for name in names:
            mapping = mapping.setdefault(name, {})
        return mapping


def _mark_converted(field: str, settings: tuple[ComposeSetting, ...]) -> None:
    for setting in settings:
        setting.accept(f"becomes spec.{field}", field)
