"""Resolve a volume name to one data directory when the volume has several copies.

The CLI and the coordinators share this module, so they select data in the same way and print the same messages.
`VolumeData` describes the attributes of a directory that are available to both.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Protocol, TypeVar

from cloudless.core.text.durations import format_age
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import Conflict

COPY = "COPY"
DELETED = "DELETED"


class VolumeData(Protocol):
    """A directory that contains volume data. `state` is COPY if the volume's record does not refer to it."""

    @property
    def id(self) -> str: ...
    @property
    def node_id(self) -> str: ...
    @property
    def state(self) -> str: ...
    @property
    def task_ids(self) -> Sequence[str]: ...
    @property
    def created_at_ms(self) -> int: ...
    @property
    def deleted_at_ms(self) -> int: ...


D = TypeVar("D", bound=VolumeData)


def select_data(candidates: Iterable[D], node_id: str, volume_id: str) -> list[D]:
    """Return the volume directories that match `node_id` and `volume_id`, without duplicates. An empty string matches
    any node or ID.
    """
    selected: dict[tuple[str, str], D] = {}
    for data in candidates:
        if node_id in ("", data.node_id) and volume_id in ("", data.id):
            selected.setdefault((data.node_id, data.id), data)
    return list(selected.values())


def describe_data(data: VolumeData, now_ms: int) -> str:
    """Describe a volume directory, including its kind, node, age and the tasks that use it."""
    if data.state == DELETED:
        deleted_ago = f" {format_age(data.deleted_at_ms, now_ms)} ago" if data.deleted_at_ms else ""
        return f"deleted{deleted_ago} on {data.node_id}, {format_age(data.created_at_ms, now_ms)} old"
    kind = "a copy" if data.state == COPY else "the volume itself"
    used = f", used by container {', '.join(data.task_ids)}" if data.task_ids else ""
    return f"{kind} on {data.node_id}, {format_age(data.created_at_ms, now_ms)} old{used}"


def build_ambiguity_error(
    operation: str, namespace: str, name: str, candidates: Sequence[VolumeData], now_ms: int, flags: str = ""
) -> Conflict:
    """Build the error for a volume request that matches more than one directory.

    The error lists the command that selects each directory. `operation` is a subcommand such as `delete` or `adopt`.
    """
    full_name = qualified(namespace, name)
    command = f"cloudless volume {operation} {full_name} {flags}".rstrip()
    lines = [
        f"{describe_data(candidate, now_ms)}: `{command}{_format_selection_flags(candidate, candidates)}`"
        for candidate in sorted(candidates, key=lambda data: data.state not in (COPY, DELETED))  # live data last
    ]
    deleted_hint = "run `cloudless volume list --deleted` to see the deleted volumes and their sizes"
    if all(data.state == DELETED for data in candidates):
        summary = (
            f"cannot {operation} volume {name}: {len(candidates)} deleted volumes have that name. Select one with "
            "one of these commands:"
        )
    else:
        includes_volume = any(data.state not in (COPY, DELETED) for data in candidates)
        copies = f"{len(candidates)} copies{', including the current one' if includes_volume else ''}"
        summary = f"cannot {operation} volume {name}: it has {copies}. Select a copy with one of these commands:"
    return Conflict(
        "\n".join([summary, *lines]),
        hint=deleted_hint
        if any(data.state == DELETED for data in candidates)
        else "run `cloudless volume list` to see the volume and its copies",
    )


def _format_selection_flags(data: VolumeData, candidates: Sequence[VolumeData]) -> str:
    """Return the CLI flag that selects one copy of a volume. The flag is `--node`, or `--id` if the node has several
    copies.
    """
    if len(select_data(candidates, data.node_id, "")) == 1:
        return f" --node {data.node_id}"
    needs_both = len(select_data(candidates, "", data.id)) > 1
    return f" --node {data.node_id} --id {data.id}" if needs_both else f" --id {data.id}"
