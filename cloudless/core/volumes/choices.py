"""Which data a person means where a volume's name has several: its own, and copies on other disks.

The command line and the coordinators choose and ask in the same words. `Data` is what both know of a directory.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Protocol, TypeVar

from cloudless.core.text.durations import format_age
from cloudless.core.text.qualified import qualified
from cloudless.errors import Conflict

COPY = "COPY"
DELETED = "DELETED"


class Data(Protocol):
    """A directory with data of a volume. `state` is COPY if it is not the volume's own."""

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


D = TypeVar("D", bound=Data)


def choose_data(found: Iterable[D], node_id: str, volume_id: str) -> list[D]:
    """Return those on a node and with an id, "" for any; of one directory, the first."""
    chosen: dict[tuple[str, str], D] = {}
    for one in found:
        if node_id in ("", one.node_id) and volume_id in ("", one.id):
            chosen.setdefault((one.node_id, one.id), one)
    return list(chosen.values())


def describe_data(one: Data, now_ms: int) -> str:
    """Return what it is, where, how old, and who uses it."""
    if one.state == DELETED:
        when = f" {format_age(one.deleted_at_ms, now_ms)} ago" if one.deleted_at_ms else ""
        return f"deleted{when} on {one.node_id}, {format_age(one.created_at_ms, now_ms)} old"
    what = "a copy" if one.state == COPY else "the volume itself"
    used = f", used by task {', '.join(one.task_ids)}" if one.task_ids else ""
    return f"{what} on {one.node_id}, {format_age(one.created_at_ms, now_ms)} old{used}"


def refuse_unclear(
    order: str, namespace: str, name: str, found: Sequence[Data], now_ms: int, flags: str = ""
) -> Conflict:
    """Return the refusal of an order (`delete`, `adopt`) that does not say which data, with the command for each."""
    full = qualified(namespace, name)
    command = f"cloudless volume {order} {full} {flags}".rstrip()
    lines = [f"{describe_data(one, now_ms)}: `{command}{_options(one, found)}`" for one in found]
    listing = "`cloudless volume list --deleted` shows the deleted volumes and their sizes"
    if all(data.state == DELETED for data in found):
        summary = f"{len(found)} deleted volumes are named {name}; select the volume to {order}:"
    else:
        summary = f"volume {name} has {len(found)} sets of data; select the set to {order}:"
    return Conflict(
        "\n".join([summary, *lines]),
        hint=listing if any(data.state == DELETED for data in found) else "`cloudless volume list` shows them",
    )


def _options(one: Data, found: Sequence[Data]) -> str:
    """Return the options that say which: the node, the id where that is not enough."""
    if len(choose_data(found, one.node_id, "")) == 1:
        return f" --node {one.node_id}"
    both = len(choose_data(found, "", one.id)) > 1
    return f" --node {one.node_id} --id {one.id}" if both else f" --id {one.id}"
