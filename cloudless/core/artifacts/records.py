"""Images and folders as they are stored: find them, add a version, write them back."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.keys import Kind
from cloudless.core.model import ArtifactKind, ArtifactRecord, ArtifactVersion
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.view import View
from cloudless.errors import Conflict

LEVEL = "0.3"
COUNT_MAX = 500
"""Images and folders of a namespace."""
VERSIONS_MAX = 64


@dataclass(frozen=True, slots=True)
class Stored:
    """A record, which has a version at least, with its revision."""

    record: ArtifactRecord
    mod_revision: int

    @property
    def key(self) -> str:
        return keys.artifact(self.record.namespace, self.record.kind.value, self.record.name)

    @property
    def newest(self) -> ArtifactVersion:
        return self.record.versions[-1]

    @property
    def title(self) -> str:
        """What people call it: `image web:1`."""
        return f"{self.record.kind.value} {self.record.name}"

    def find(self, digest: str) -> ArtifactVersion | None:
        return next((version for version in self.record.versions if version.digest == digest), None)


def find_artifact(view: View, namespace: str, kind: ArtifactKind, name: str) -> Stored | None:
    key = keys.parse(keys.artifact(namespace, kind.value, name))
    entry = view.held(Kind.ARTIFACT).get(key.parts) if key is not None else None
    if entry is None or not isinstance(entry.record, ArtifactRecord) or not entry.record.versions:
        return None
    return Stored(entry.record, entry.mod_revision)


def list_artifacts(view: View, namespace: str = "") -> Iterator[Stored]:
    """Yield those of a namespace, or of all, in order."""
    held = view.held(Kind.ARTIFACT)
    for parts in sorted(held):
        record = held[parts].record
        if namespace in ("", parts[0]) and isinstance(record, ArtifactRecord) and record.versions:
            yield Stored(record, held[parts].mod_revision)


def require_readable(view: View, namespace: str, kind: ArtifactKind, name: str) -> None:
    """Raise Conflict for one whose record this version cannot read: it is there, and not to be replaced."""
    unreadable = view.quarantined.get(keys.artifact(namespace, kind.value, name))
    if unreadable is not None:
        raise Conflict(
            f"the stored record of {kind.value} {name} cannot be read: {unreadable.reason}",
            hint="a newer version may have written it; see cloudless cluster status",
        )


def require_place(view: View, namespace: str, kind: ArtifactKind, name: str) -> None:
    """Raise Conflict if nothing can be pushed under this name."""
    require_readable(view, namespace, kind, name)
    if find_artifact(view, namespace, kind, name) is None and len(list(list_artifacts(view, namespace))) >= COUNT_MAX:
        raise Conflict(
            f"namespace {namespace} has {COUNT_MAX} images and folders already, which is the limit",
            hint="delete some: `cloudless image list` and `cloudless folder list` show which are in use",
        )


def add_version(stored: Stored, version: ArtifactVersion, needed: Collection[str]) -> Change:
    """Return what makes `version` the newest; the oldest that is not `needed` makes room. Raises Conflict."""
    others = [one for one in stored.record.versions if one.digest != version.digest]
    if len(others) >= VERSIONS_MAX:
        spare = next((one for one in others if one.digest not in needed), None)
        if spare is None:
            raise Conflict(
                f"{VERSIONS_MAX} versions of {stored.title} are in use, which is the limit",
                hint="push it under another name, or delete workloads that have old ones",
            )
        others.remove(spare)
    return with_versions(stored, (*others, version), f"{stored.title} is pushed")


def with_versions(stored: Stored, versions: tuple[ArtifactVersion, ...], reason: str, routine: bool = False) -> Change:
    """Return what gives a record these versions, if it is still as it was read."""
    return Change(
        puts=(PutRecord(stored.key, replace(stored.record, versions=versions)),),
        preconditions=(Precondition(stored.key, stored.mod_revision),),
        reason=reason,
        routine=routine,
    )
