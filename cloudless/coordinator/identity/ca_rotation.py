"""Create the replacement certificate authorities for a CA rotation."""

from __future__ import annotations

from dataclasses import replace

from cloudless.adapters.pki.ca_endorsements import ENDORSEMENTS_MAX, sign_endorsement
from cloudless.adapters.pki.certificate_authority import new_authority
from cloudless.coordinator.identity.certificate_issuer import Issuer
from cloudless.core.identity.ca_rotation import list_authorities, next_generation
from cloudless.core.model import AuthorityPhase, AuthorityPurpose, AuthorityRecord
from cloudless.core.state import View


def build_next_authorities(
    issuer: Issuer, view: View, purposes: list[AuthorityPurpose], now_ms: int, leaf_lifetime_s: int = 0
) -> list[AuthorityRecord]:
    """Create the replacement certificate authorities for a CA rotation. One CA is created for each connection type in
    `purposes`.

    Raises Unavailable if the cluster key is missing, and Conflict.
    """
    key, records = issuer.get_cluster_key(), []
    for purpose in purposes:
        existing = list_authorities(view, purpose)
        lifetime_s = leaf_lifetime_s or (existing[-1].record.leaf_lifetime_s if existing else 0)
        authority = new_authority(
            purpose,
            issuer.cluster_id,
            key,
            now_ms,
            generation=next_generation(view, purpose),
            phase=AuthorityPhase.DISTRIBUTING,
            **({"leaf_lifetime_s": lifetime_s} if lifetime_s else {}),
        )
        needs_endorsement = purpose is AuthorityPurpose.CLUSTER
        records.append(_endorse(issuer, authority.record) if needs_endorsement else authority.record)
    return records


def _endorse(issuer: Issuer, record: AuthorityRecord) -> AuthorityRecord:
    """Add the current CA's endorsement to the record of its successor, so that existing CI credentials accept it."""
    current = issuer.get_authority()
    endorsements = (*current.record.endorsements, sign_endorsement(current.key, record.pin))
    return replace(record, endorsements=endorsements[-ENDORSEMENTS_MAX:])
