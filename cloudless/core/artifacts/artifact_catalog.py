"""Look up and update the stored records of pushed images and folders."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.model import ArtifactKind, ArtifactRecord, ArtifactVersion
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import View
from cloudless.errors import Conflict

COUNT_MAX = 500
"""Maximum number of images and folders in one namespace."""
VERSIONS_MAX = 64


@dataclass(frozen=True, slots=True)
class StoredArtifact:
    """An artifact record with at least one version, and its store revision."""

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
        """Return the artifact's kind and name for display, for example `image web:1`."""
        return f"{self.record.kind.value} {self.record.name}"

    def find(self, digest: str) -> ArtifactVersion | None:
        return next((version for version in self.record.versions if version.digest == digest), None)


def find_artifact(view: View, namespace: str, kind: ArtifactKind, name: str) -> StoredArtifact | None:
    key = keys.parse(keys.artifact(namespace, kind.value, name))
    entry = view.entries_of(ArtifactRecord).get(key.parts) if key is not None else None
    if entry is None or not entry.record.versions:
        return None
    return StoredArtifact(entry.record, entry.mod_revision)


def list_artifacts(view: View, namespace: str = "") -> Iterator[StoredArtifact]:
    """Yield the artifacts of a namespace in sorted order. An empty `namespace` selects all namespaces."""
    entries = view.entries_of(ArtifactRecord)
    for parts in sorted(entries):
        record = entries[parts].record
        if namespace in ("", parts[0]) and record.versions:
            yield StoredArtifact(record, entries[parts].mod_revision)


def require_readable(view: View, namespace: str, kind: ArtifactKind, name: str) -> None:
    """Raise Conflict if the artifact's record exists but cannot be read. Such a record must not be overwritten."""
    unreadable = view.quarantined.get(keys.artifact(namespace, kind.value, name))
    if unreadable is not None:
        raise Conflict(
            f"cannot read the metadata of the {kind.value} `{name}`: {unreadable.reason}",
            hint="a newer version of cloudless may have written the record; run `cloudless cluster status` for details",
        )


def require_pushable(view: View, namespace: str, kind: ArtifactKind, name: str) -> None:
    """Raise Conflict if an artifact cannot be pushed. A push fails if the existing record is unreadable or the
    namespace has reached its artifact limit.
    """
    require_readable(view, namespace, kind, name)
    if find_artifact(view, namespace, kind, name) is None and len(list(list_artifacts(view, namespace))) >= COUNT_MAX:
        raise Conflict(
            f"namespace {namespace} has reached the limit of {COUNT_MAX} images and folders",
            hint=f"run `cloudless image prune -n {namespace}` to delete the images that no workload references; "
            "`cloudless image list` and `cloudless folder list` show which images and folders are in use",
        )


def add_version(
    stored: StoredArtifact, version: ArtifactVersion, needed: Collection[str], preferred: Collection[str] = ()
) -> Change:
    """Plan the change that adds a new version to an artifact.

    At the version limit, the oldest version that is not in `needed` is dropped. Raises Conflict if all versions are
    needed. A `preferred` version is dropped only if no other version can be.
    """
    others = [other for other in stored.record.versions if other.digest != version.digest]
    if len(others) >= VERSIONS_MAX:
        removable = [other for other in others if other.digest not in needed]
        unused = min(removable, key=lambda other: other.digest in preferred, default=None)
        if unused is None:
            raise Conflict(
                f"{stored.title} has reached the limit of {VERSIONS_MAX} versions, and all versions are in use",
                hint="push the new version under a different name, or delete the workloads that use old versions",
            )
        others.remove(unused)
    return with_versions(stored, (*others, version), f"push {stored.title}")


def with_versions(
    stored: StoredArtifact, versions: tuple[ArtifactVersion, ...], reason: str, routine: bool = False
) -> Change:
    """Plan the change that replaces an artifact's version list. The change applies only if the record has not been
    modified.
    """
    return Change(
        puts=(PutRecord(stored.key, replace(stored.record, versions=versions)),),
        preconditions=(Precondition(stored.key, stored.mod_revision),),
        reason=reason,
        routine=routine,
    )
