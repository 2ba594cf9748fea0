"""Format the fields that a plan would change, for `workload plan` and `compose plan`."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from cloudless.rpc.v1.workload_pb2 import PlannedField, PlannedWorkload

ACTIONS = {"created": "would be created", "changed": "would be changed"}
_VALUE_LENGTH_MAX = 100


def list_field_changes(planned: PlannedWorkload) -> Iterator[tuple[str, str, str]]:
    for field in planned.fields:
        yield from _diff_field(field)


def format_change(planned: PlannedWorkload, before: str, after: str) -> str:
    return " -> ".join(_shorten_pair(before, after)) if planned.action == "changed" else _truncate(after)


def _diff_field(field: PlannedField) -> list[tuple[str, str, str]]:
    """Return the changes to a manifest field as (path, old value, new value) tuples.

    A mapping such as `env` produces one tuple for each entry that differs.
    """
    try:
        before, after = json.loads(field.before or "{}"), json.loads(field.after or "{}")
    except ValueError:
        before = after = None
    if field.path == "ingress":
        before, after = _index_routes(before), _index_routes(after)
    if not (isinstance(before, dict) and isinstance(after, dict) and (before or after)):
        return [(field.path, field.before, field.after)]
    names = [name for name in dict.fromkeys((*before, *after)) if before.get(name) != after.get(name)]

    def write(values: dict[str, object], name: str) -> str:
        return json.dumps(values[name], ensure_ascii=False) if name in values else "none"

    separator = " " if field.path == "ingress" else "."
    return [(f"{field.path}{separator}{name}", write(before, name), write(after, name)) for name in sorted(names)]


def _index_routes(routes: Any) -> dict[str, object]:
    """Index ingress routes by host name and URL path. This prevents an inserted route from making all later routes
    appear changed.
    """
    indexed: dict[str, object] = {}
    for route in routes or ():
        hosts = route.pop("hosts", None) or [route.pop("host")]
        paths = route.pop("paths", None) or [route.pop("path", "/")]
        indexed |= {host + path: route for host in hosts for path in paths}
    return indexed


def _shorten_pair(before: str, after: str) -> tuple[str, str]:
    """Truncate the old and new values of a manifest field for display. Long values are shown from just before their
    first difference.
    """
    common_length = next(
        (index for index, (old_char, new_char) in enumerate(zip(before, after, strict=False)) if old_char != new_char),
        0,
    )
    if max(len(before), len(after)) <= _VALUE_LENGTH_MAX or common_length < _VALUE_LENGTH_MAX // 2:
        return _truncate(before), _truncate(after)
    start = common_length - _VALUE_LENGTH_MAX // 5
    return _truncate(f"…{before[start:]}"), _truncate(f"…{after[start:]}")


def _truncate(value: str) -> str:
    return value if len(value) <= _VALUE_LENGTH_MAX else value[: _VALUE_LENGTH_MAX - 1] + "…"
