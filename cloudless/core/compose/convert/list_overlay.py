"""Decide which entries of a service's own list remain when `x-cloudless` has a list for the same manifest field.

The lists are merged, and an entry of `x-cloudless` overrides the entry that it would conflict with.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from cloudless.core.text.field_reader import to_snake

_REPLACED_FIELDS = ("command", "args", "ingress", "sharedNetworks")
"""A command line is a single value. The other two lists are derived from labels and network names, so the file must be
able to withdraw their entries."""
_IDENTIFYING_KEYS = {
    "volumes": ("name", "mountPath"),
    "files": ("path",),
    "after": ("workload",),
    "ports": ("name",),
}


def list_kept_indexes(field: str, own: Sequence[Any], added: Sequence[Any]) -> list[int]:
    """Return the indexes of the entries of `own` that precede the entries of `added` in the merged list."""
    is_default_network = field == "networks" and list(own) == ["default"]
    if not added or is_default_network or field.rpartition(".")[2] in _REPLACED_FIELDS:
        return []
    overridden = [identity for entry in added for identity in _list_identities(field, entry)]
    return [
        index
        for index, entry in enumerate(own)
        if not any(identity in overridden for identity in _list_identities(field, entry))
    ]


def _list_identities(field: str, entry: Any) -> list[object]:
    """Return the values that no other entry of the list may have. The entry has not been validated."""
    if field == "secrets" and isinstance(entry, str):
        return [("file", entry)]
    if not isinstance(entry, Mapping):
        return [entry]
    identities: list[object] = [entry]
    identities += [(key, value) for key in _IDENTIFYING_KEYS.get(field, ()) if (value := _read(entry, key))]
    if field == "secrets":
        targets = [(key, value) for key in ("file", "path", "env", "driverOption") if (value := _read(entry, key))]
        identities += targets or [("file", entry.get("name"))]
    elif field == "ports":
        number = _read(entry, "containerPort") or _read(entry, "hostPort")
        identities.append((str(number), str(entry.get("protocol", "tcp")).lower()))
    elif field == "devices":
        identities.append(_read(entry, "containerPath") or entry.get("path"))
    return identities


def _read(entry: Mapping[str, Any], key: str) -> Any:
    return entry.get(key, entry.get(to_snake(key)))
