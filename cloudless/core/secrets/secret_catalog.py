"""Look up stored secrets and configs, add versions, and check which nodes may read them.

Secrets and configs use the same record type. The `kind` parameter selects between them.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.keys import Kind
from cloudless.core.model import SecretRecord, SecretVersion
from cloudless.core.name_patterns import SECRET_PATTERN
from cloudless.core.secret_size_limits import LIMITS
from cloudless.core.secrets.references import find_versions
from cloudless.core.state.cluster_view import View
from cloudless.errors import Conflict, FieldViolation, InvalidSpec

COUNT_MAX = 1_000
"""Maximum number of secrets in one namespace. The same limit applies separately to configs."""


@dataclass(frozen=True, slots=True)
class StoredSecret:
    """A secret or config record and its store revision."""

    record: SecretRecord
    mod_revision: int

    @property
    def newest(self) -> SecretVersion:
        return self.record.versions[-1]

    def find(self, number: int) -> SecretVersion | None:
        return next((version for version in self.record.versions if version.number == number), None)


def key_of(kind: Kind, namespace: str, name: str) -> str:
    return (keys.config if kind is Kind.CONFIG else keys.secret)(namespace, name)


def find_secret(view: View, namespace: str, name: str, kind: Kind = Kind.SECRET) -> StoredSecret | None:
    stored = view.entries_of(kind.declaration.record_class).get((namespace, name))
    if stored is None or not stored.record.versions:
        return None
    return StoredSecret(stored.record, stored.mod_revision)


def require_readable(view: View, namespace: str, name: str, kind: Kind = Kind.SECRET) -> None:
    """Raise Conflict if the stored record of a secret or config cannot be decoded.

    An unreadable record must not be overwritten.
    """
    unreadable = view.quarantined.get(key_of(kind, namespace, name))
    if unreadable is not None:
        raise Conflict(
            f"the stored record of {kind.value} {name} cannot be read: {unreadable.reason}",
            hint="a newer version of cloudless may have written the record; run `cloudless cluster status` for details",
        )


def list_secrets(view: View, namespace: str = "", kind: Kind = Kind.SECRET) -> Iterator[StoredSecret]:
    """Yield the secrets or configs of a namespace in sorted order. An empty `namespace` selects all namespaces."""
    for record_namespace, name in sorted(view.entries_of(kind.declaration.record_class)):
        if (
            namespace in ("", record_namespace)
            and (stored := find_secret(view, record_namespace, name, kind)) is not None
        ):
            yield stored


def encryption_label(namespace: str, name: str, number: int) -> str:
    """Return the string `secret/NAMESPACE/NAME/NUMBER`, which is used to encrypt and decrypt one version of a secret.

    The string binds the ciphertext to that version of the secret.
    """
    return Kind.SECRET.declaration.build_label(namespace, name, number=number)


def require_valid_name(name: str) -> None:
    """Raise InvalidSpec if the name of a secret or config has an invalid length or contains invalid characters."""
    if not SECRET_PATTERN.fullmatch(name):
        message = (
            "must be 1 to 63 characters long, contain only letters, digits, '_', '-' and '.', and not start "
            "with '-' or '.'"
        )
        raise InvalidSpec([FieldViolation("name", message)])


def add_version(
    view: View,
    record: SecretRecord,
    version: SecretVersion,
    needed: Collection[int],
    optional: Collection[int],
    kind: Kind = Kind.SECRET,
) -> SecretRecord:
    """Add a new version to a secret or config, and prune its unused versions. Return the updated record.

    The versions in `needed` are always retained. The versions in `optional` are retained while they fit within the size
    limit. Raises Conflict if the needed versions do not fit, or if a new record would exceed the namespace limit.
    A pending version is inserted before the newest version.
    """
    if version.pending:
        needed = {*needed, record.versions[-1].number}
    if not record.versions and sum(1 for _ in list_secrets(view, record.namespace, kind)) >= COUNT_MAX:
        raise Conflict(
            f"cannot create another {kind.value}: the limit for namespace {record.namespace} is {COUNT_MAX}",
            hint=f"run `cloudless {kind.value} list` to see what is in use, and delete an unused {kind.value}",
        )
    free_bytes = LIMITS[kind].kept_bytes_max - len(version.sealed)
    kept: list[SecretVersion] = []
    for required in (True, False):
        for existing in reversed(record.versions):
            if existing.number in (needed if required else set(optional) - set(needed)):
                free_bytes -= len(existing.sealed)
                if required and free_bytes < 0:
                    raise Conflict(
                        f"cannot update {kind.value} {record.name}: the new version and the versions still in use "
                        "would exceed the size limit",
                        hint="wait for the workloads that use older versions to complete their rollouts",
                    )
                if free_bytes >= 0:
                    kept.append(existing)
    versions = (*sorted(kept, key=lambda existing: existing.number), version)
    if version.pending:
        versions = (*(other for other in versions if other is not record.versions[-1]), record.versions[-1])
    return replace(record, versions=versions)


def may_read(view: View, node_id: str, namespace: str, name: str, number: int, kind: Kind = Kind.SECRET) -> bool:
    """Return whether a node may read a version of a secret or config.

    The node must have a task that refers to that version.
    """
    tasks = (view.tasks[task_id] for task_id in view.tasks_on(node_id))
    specs = (task.desired.spec for task in tasks if task.desired.namespace == namespace and not task.ended)
    return any(number in find_versions(spec, kind, name) for spec in specs)
