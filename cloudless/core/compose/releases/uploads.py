"""Make the versions that `compose up` has uploaded the newest versions, in the transaction of its release.

Every other command deploys the newest version of an image, folder, secret or config. Until the release, an upload is
therefore stored before that version and marked as pending. If `up` is interrupted or refused, a pending image or folder
expires like any unused version, and the next version of a secret or config replaces a pending one.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace
from typing import NamedTuple

from cloudless.core.artifacts.artifact_catalog import StoredArtifact, add_version, find_artifact, with_versions
from cloudless.core.keys import Kind
from cloudless.core.model import ArtifactKind, ArtifactRecord, ArtifactVersion
from cloudless.core.plan import Change, Precondition, PutRecord, merge_changes
from cloudless.core.secrets import find_secret, key_of
from cloudless.core.state.cluster_view import View
from cloudless.errors import FieldViolation, InvalidSpec, NotFound


class Upload(NamedTuple):
    """`version` is the digest of an image or folder, or the version number of a secret or config."""

    kind: str
    name: str
    version: str


def add_pending_version(
    stored: StoredArtifact, version: ArtifactVersion, needed: Collection[str], preferred: Collection[str]
) -> Change:
    """Like `add_version`, but the newest version stays the newest."""
    if not stored.record.versions or stored.newest.pending:
        return add_version(stored, version, needed, preferred)
    change = add_version(stored, version, {*needed, stored.newest.digest}, preferred)
    record = change.puts[0].record
    assert isinstance(record, ArtifactRecord)
    *older, newest, added = record.versions
    return with_versions(stored, (*older, added, newest), change.reason)


def plan_upload_promotions(view: View, namespace: str, uploads: Iterable[Upload]) -> Change:
    """Raises InvalidSpec, or NotFound if an upload is no longer stored. The last upload of a name is used."""
    by_name = {(upload.kind, upload.name): upload for upload in uploads}
    return merge_changes(*(_promote(view, namespace, upload) for upload in by_name.values()))


def _promote(view: View, namespace: str, upload: Upload) -> Change:
    if upload.kind in (ArtifactKind.IMAGE.value, ArtifactKind.FOLDER.value):
        return _promote_artifact(view, namespace, upload)
    if upload.kind in (Kind.SECRET.value, Kind.CONFIG.value):
        return _promote_value(view, namespace, upload)
    raise InvalidSpec([FieldViolation("uploads.kind", "must be image, folder, secret or config")])


def _promote_artifact(view: View, namespace: str, upload: Upload) -> Change:
    stored = find_artifact(view, namespace, ArtifactKind(upload.kind), upload.name)
    version = stored.find(upload.version) if stored is not None else None
    if stored is None or version is None:
        raise _build_missing_error(upload)
    if version is stored.newest and not version.pending:
        return Change()
    others = (other for other in stored.record.versions if other is not version)
    return with_versions(stored, (*others, replace(version, pending=False)), "")


def _promote_value(view: View, namespace: str, upload: Upload) -> Change:
    """Only a pending version is accepted, because an earlier value may have been rotated."""
    kind = Kind.SECRET if upload.kind == Kind.SECRET.value else Kind.CONFIG
    stored = find_secret(view, namespace, upload.name, kind)
    versions = stored.record.versions if stored is not None else ()
    version = next((entry for entry in versions if entry.pending and str(entry.number) == upload.version), None)
    if stored is None or version is None:
        raise _build_missing_error(upload)
    others = (other for other in versions if other is not version)
    record = replace(stored.record, versions=(*others, replace(version, pending=False)))
    key = key_of(kind, namespace, upload.name)
    return Change(puts=(PutRecord(key, record),), preconditions=(Precondition(key, stored.mod_revision),))


def _build_missing_error(upload: Upload) -> NotFound:
    return NotFound(
        f"nothing was deployed, because the uploaded version of {upload.kind} {upload.name} is no longer stored",
        hint="deploy again",
    )
