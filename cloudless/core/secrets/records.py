"""Secrets and configuration files as they are stored: limits, versions, and which node may have one.

The same holds for both; `kind` says which is meant.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.keys import SECRET_PATTERN, Kind
from cloudless.core.model import SecretRecord, SecretVersion
from cloudless.core.secrets.named import find_versions
from cloudless.core.state.view import View
from cloudless.core.value_limits import LIMITS
from cloudless.errors import Conflict, InvalidSpec, Problem

COUNT_MAX = 1_000
"""In a namespace, of each kind."""


@dataclass(frozen=True, slots=True)
class Held:
    """A secret with the revision of its record."""

    record: SecretRecord
    mod_revision: int

    @property
    def newest(self) -> SecretVersion:
        return self.record.versions[-1]

    def find(self, number: int) -> SecretVersion | None:
        return next((version for version in self.record.versions if version.number == number), None)


def key_of(kind: Kind, namespace: str, name: str) -> str:
    return (keys.config if kind is Kind.CONFIG else keys.secret)(namespace, name)


def find_secret(view: View, namespace: str, name: str, kind: Kind = Kind.SECRET) -> Held | None:
    stored = view.held(kind).get((namespace, name))
    if stored is None or not isinstance(stored.record, SecretRecord) or not stored.record.versions:
        return None
    return Held(stored.record, stored.mod_revision)


def require_readable(view: View, namespace: str, name: str, kind: Kind = Kind.SECRET) -> None:
    """Raise Conflict for one whose record this version cannot read: it is there, and not to be replaced."""
    unreadable = view.quarantined.get(key_of(kind, namespace, name))
    if unreadable is not None:
        raise Conflict(
            f"the stored record of {kind.value} {name} cannot be read: {unreadable.reason}",
            hint="a newer version may have written it; see cloudless cluster status",
        )


def list_secrets(view: View, namespace: str = "", kind: Kind = Kind.SECRET) -> Iterator[Held]:
    """Yield those of a namespace, or of all, in order."""
    for place, name in sorted(view.held(kind)):
        if namespace in ("", place) and (held := find_secret(view, place, name, kind)) is not None:
            yield held


def label_of(namespace: str, name: str, number: int) -> str:
    """Return what a sealed value is bound to: it opens as nothing else."""
    return f"secret/{namespace}/{name}/{number}"


def require_name(name: str) -> None:
    """Raise InvalidSpec for what cannot be a name."""
    if not SECRET_PATTERN.fullmatch(name):
        words = "must be 1 to 63 letters, digits, '_', '-' and '.', beginning with a letter, a digit or '_'"
        raise InvalidSpec([Problem("name", words)])


def add_version(
    view: View,
    record: SecretRecord,
    version: SecretVersion,
    needed: Collection[int],
    wished: Collection[int],
    kind: Kind = Kind.SECRET,
) -> SecretRecord:
    """Return the record with one more version, and of the others those that are `needed`, or `wished` if there is room.

    Raises Conflict if there is none.
    """
    if not record.versions and sum(1 for _ in list_secrets(view, record.namespace, kind)) >= COUNT_MAX:
        raise Conflict(
            f"namespace {record.namespace} has {COUNT_MAX} {kind.value}s already, which is the limit",
            hint=f"delete some: `cloudless {kind.value} list` shows which are in use",
        )
    room = LIMITS[kind].kept_bytes_max - len(version.sealed)
    kept: list[SecretVersion] = []
    for must in (True, False):
        for one in reversed(record.versions):
            if one.number in (needed if must else set(wished) - set(needed)):
                room -= len(one.sealed)
                if must and room < 0:
                    raise Conflict(
                        f"too many versions of {kind.value} {record.name} are in use",
                        hint="wait until the rollouts that began with the last ones are complete",
                    )
                if room >= 0:
                    kept.append(one)
    return replace(record, versions=(*sorted(kept, key=lambda one: one.number), version))


def may_read(view: View, node_id: str, namespace: str, name: str, number: int, kind: Kind = Kind.SECRET) -> bool:
    """Return whether a node's agent may have a version: one of its tasks names it."""
    tasks = (view.tasks[task_id] for task_id in view.tasks_on(node_id))
    specs = (task.desired.spec for task in tasks if task.desired.namespace == namespace and not task.ended)
    return any(number in find_versions(spec, kind, name) for spec in specs)
