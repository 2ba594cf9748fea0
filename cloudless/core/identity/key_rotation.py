"""Plan the rotation of the cluster key, which encrypts the CA keys and all secrets.

Operators rotate the key when it may have been compromised.

    phase          encrypted with   next step
    wanted         the old key      The leader generates a key, saves it to disk and records the key's name.
    distributing   the old key      Each coordinator fetches the new key and lists it in its identity record. When all
                                    running coordinators and a majority of the voters have it, the leader re-encrypts
                                    everything, starting with the secrets.
    done           the new key      Coordinators that were down fetch the key when they return. The old key is deleted
                                    after `OLD_KEY_RETENTION_MS`.

The key itself is never stored in etcd, because an attacker who has the old key may also have a copy of the state.
Coordinators send it directly to each other, and only to a peer that has authenticated with an enrolled, unrevoked key.

Like CA rotation, the procedure is level-triggered: any leader continues from the stored state. If the only holder of a
new key is lost before the key is distributed, nothing has been encrypted with it yet, so the next leader generates
another key.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from enum import Enum

from cloudless.core import keys
from cloudless.core.encrypted_fields import list_ciphertexts
from cloudless.core.identity.identity_uri import IdentityKind
from cloudless.core.model import (
    AuthorityRecord,
    KeyPhase,
    KeyRotationRecord,
    Record,
)
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.record_kinds import ENCRYPTED_KINDS
from cloudless.core.state.cluster_view import Enrolment, View, find_record, record_unchanged
from cloudless.core.state.store_events import StoredEntry
from cloudless.errors import Conflict, Unavailable

DISTRIBUTION_TIMEOUT_MS = 60_000
"""Maximum time to wait for a running coordinator that cannot fetch the new key. It fetches the key later."""
REGENERATE_AFTER_S = 20.0
"""The leader generates another key if it cannot obtain the new key from any coordinator for this long."""
OLD_KEY_RETENTION_MS = 900_000
"""How long the old key stays on disk after a rotation. Responses that are cached for ten minutes still need it."""

_COORDINATOR = IdentityKind.COORDINATOR.value


class KeyStep(Enum):
    """The leader's next action in a key rotation."""

    NOTHING = "nothing"
    MAKE = "make"
    RESEAL = "reseal"


def find_key_rotation(view: View) -> KeyRotationRecord | None:
    """Return the record of the latest key rotation, or None if the key has never been rotated."""
    return find_record(view, KeyRotationRecord)


def is_key_rotating(view: View) -> bool:
    rotation = find_key_rotation(view)
    return rotation is not None and rotation.phase is not KeyPhase.DONE


def find_active_coordinator(view: View, coordinator_id: str) -> Enrolment | None:
    """Return a coordinator's identity record, or None if the record is missing or revoked."""
    entry = view.identities.get((_COORDINATOR, coordinator_id))
    return None if entry is None or entry.record.revoked_at_ms else entry


def required_keys(view: View) -> frozenset[str]:
    """Return the names of the cluster keys that every coordinator should have."""
    rotation = find_key_rotation(view)
    return (keys_in_use(view) | ({rotation.key} if rotation is not None else set())) - {""}


def keys_in_use(view: View) -> frozenset[str]:
    """Return the names of the cluster keys that are still needed to decrypt stored records.

    The set contains "" if some data is not encrypted yet.
    """
    entries = list_encrypted_entries(view)
    return frozenset(value.key_name for entry in entries for value in list_ciphertexts(entry.parsed, entry.record))


def list_encrypted_entries(view: View) -> Iterator[StoredEntry[Record]]:
    for kind in ENCRYPTED_KINDS:
        entries = view.entries_of(kind.declaration.record_class)
        yield from (entries[parts] for parts in sorted(entries))


def obsolete_keys(view: View, own_keys: Iterable[str], now_ms: int) -> frozenset[str]:
    """Return the cluster keys that a coordinator still stores but no longer needs."""
    rotation = find_key_rotation(view)
    encrypted_prefixes = tuple(kind.declaration.prefix for kind in ENCRYPTED_KINDS)
    unreadable = any(key.startswith(encrypted_prefixes) for key in view.quarantined)
    if (
        rotation is None
        or rotation.phase is not KeyPhase.DONE
        or now_ms - rotation.phase_since_ms < OLD_KEY_RETENTION_MS
        or unreadable
    ):
        return frozenset()
    return frozenset(own_keys) - required_keys(view)


def find_coordinators_without_key(view: View, coordinator_ids: Iterable[str]) -> list[str]:
    """Return the IDs of the coordinators that have not confirmed receipt of the newest cluster key."""
    rotation = find_key_rotation(view)
    if rotation is None or not rotation.key:
        return []
    return [
        name
        for name in sorted(set(coordinator_ids))
        if (entry := find_active_coordinator(view, name)) and not _has_key(entry, rotation.key)
    ]


def check_members_trusted(view: View, members: Iterable[str]) -> None:
    """Raise Conflict if a revoked coordinator is still an etcd member.

    An etcd member can read every write and can also write to the store.
    """
    for name in sorted(set(members)):
        if _is_revoked(view, name):
            raise Conflict(
                f"coordinator {name} was revoked but is still an etcd member, so it can read all cluster data",
                hint=f"first remove the coordinator from etcd with `cloudless cluster remove {name}`",
            )


def plan_key_rotation_start(view: View, now_ms: int) -> Change:
    """Plan the start of a cluster key rotation.

    Raises Conflict if a rotation is in progress, and Unavailable if the cluster has no key yet.
    """
    if not view.authorities:
        raise Unavailable(
            "the cluster key does not exist yet",
            hint="enable TLS first, because the cluster key is created only when TLS is enabled",
        )
    if is_key_rotating(view):
        raise Conflict(
            "a cluster key rotation is already in progress",
            hint="wait for the rotation to finish; run `cloudless ca key` to see its progress",
        )
    return _put(view, KeyRotationRecord(phase=KeyPhase.WANTED, phase_since_ms=now_ms), "rotate the cluster key")


def decide_key_step(
    view: View, own_id: str, own_keys: Collection[str], voters: Iterable[str], now_ms: int, missing_s: float
) -> KeyStep:
    """Return the next step that the leader must take to rotate the cluster key.

    `missing_s` is how long the leader has been unable to obtain the new key from any coordinator.
    """
    rotation = find_key_rotation(view)
    if rotation is None or rotation.phase is KeyPhase.DONE or find_active_coordinator(view, own_id) is None:
        return KeyStep.NOTHING
    if rotation.phase is KeyPhase.WANTED:
        return KeyStep.MAKE
    if rotation.key not in own_keys:
        return KeyStep.MAKE if missing_s >= REGENERATE_AFTER_S else KeyStep.NOTHING
    return KeyStep.RESEAL if _is_distributed(view, rotation, voters, now_ms) else KeyStep.NOTHING


def plan_announcement(view: View, name: str, now_ms: int) -> Change:
    """Plan the store update that records the name of a new cluster key and starts its distribution. Every coordinator
    then fetches the key.

    The coordinator that generated the key must already have saved it to disk.
    """
    record = KeyRotationRecord(phase=KeyPhase.DISTRIBUTING, phase_since_ms=now_ms, key=name)
    return _put(view, record, f"distribute the cluster key {name}")


def plan_reencryption(view: View, reencrypted: Iterable[AuthorityRecord], name: str, now_ms: int) -> Change:
    """Plan an atomic update that re-encrypts all CA records with the cluster key `name`."""
    records = sorted(reencrypted, key=lambda record: record.id)
    assert [record.id for record in records] == sorted(view.authorities), (
        "a cluster key rotation must re-encrypt the private keys of all CAs in one transaction"
    )
    assert {record.sealed_with for record in records} == {name}, (
        "all CA private keys must be encrypted with the new cluster key"
    )
    done = _put(
        view,
        KeyRotationRecord(phase=KeyPhase.DONE, phase_since_ms=now_ms, key=name),
        f"finish the rotation to cluster key {name}",
    )
    return Change(
        puts=(*done.puts, *(PutRecord(keys.authority(record.id), record) for record in records)),
        preconditions=(
            *done.preconditions,
            *(
                Precondition(keys.authority(authority.id), view.authorities[authority.id].mod_revision)
                for authority in records
            ),
        ),
        reason=done.reason,
    )


def key_rotation_unchanged(view: View) -> Precondition:
    """Return a transaction precondition that guards against a concurrent cluster key rotation. The precondition fails
    if a rotation starts or advances before the commit.
    """
    return record_unchanged(view, keys.KEY_ROTATION)


def _put(view: View, record: KeyRotationRecord, reason: str) -> Change:
    return Change(
        puts=(PutRecord(keys.KEY_ROTATION, record),), preconditions=(key_rotation_unchanged(view),), reason=reason
    )


def _is_distributed(view: View, rotation: KeyRotationRecord, voters: Iterable[str], now_ms: int) -> bool:
    # Includes voters that are not enrolled yet.
    eligible = [name for name in sorted(set(voters)) if not _is_revoked(view, name)]
    holders = [
        name for name in eligible if (entry := find_active_coordinator(view, name)) and _has_key(entry, rotation.key)
    ]
    if 2 * len(holders) <= len(eligible):
        return False
    return (
        not find_coordinators_without_key(view, view.coordinators)
        or now_ms - rotation.phase_since_ms >= DISTRIBUTION_TIMEOUT_MS
    )


def _is_revoked(view: View, name: str) -> bool:
    entry = view.identities.get((_COORDINATOR, name))
    return entry is not None and entry.record.revoked_at_ms > 0


def _has_key(entry: Enrolment, name: str) -> bool:
    return name in entry.record.cluster_keys
