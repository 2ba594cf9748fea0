"""Read and write the stored records of certificates and issuers."""

from __future__ import annotations

import hashlib

from cloudless.core import keys
from cloudless.core.model import CertificateIssuer, IssuedCertificate, OwnCertificate
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import View

INTERNAL = "internal"
"""Identifies the internal CA. An ACME CA is identified by its directory URL or by `account_id`."""


def find_issued(view: View, host: str) -> IssuedCertificate | None:
    entry = view.entries_of(IssuedCertificate).get((host,))
    return entry.record if entry is not None and isinstance(entry.record, IssuedCertificate) else None


def list_issued(view: View) -> list[IssuedCertificate]:
    records = (entry.record for _, entry in sorted(view.entries_of(IssuedCertificate).items()))
    return [record for record in records if isinstance(record, IssuedCertificate)]


def list_custom(view: View) -> list[OwnCertificate]:
    records = (entry.record for _, entry in sorted(view.entries_of(OwnCertificate).items()))
    return [record for record in records if isinstance(record, OwnCertificate)]


def find_issuer(view: View, issuer_id: str) -> CertificateIssuer | None:
    entry = view.entries_of(CertificateIssuer).get((issuer_id,))
    return entry.record if entry is not None and isinstance(entry.record, CertificateIssuer) else None


def account_id(directory: str) -> str:
    """Return the ID under which the cluster stores its account with an ACME server."""
    return "acme-" + hashlib.sha256(directory.encode()).hexdigest()[:16]


def key_of(record: IssuedCertificate | OwnCertificate | CertificateIssuer) -> str:
    """Return the store key of a certificate or issuer record.

    The store key is also the label under which the record's private keys are encrypted.
    """
    match record:
        case IssuedCertificate():
            return keys.issued_certificate(record.host)
        case OwnCertificate():
            return keys.own_certificate(record.namespace, record.name)
        case CertificateIssuer():
            return keys.certificate_issuer(record.id)


def unchanged(view: View, key: str) -> Precondition:
    """Return a transaction precondition that fails if the record at `key` was modified after `view` was read."""
    parsed = keys.parse(key)
    entry = view.entries_of(parsed.kind.declaration.record_class).get(parsed.parts) if parsed is not None else None
    return Precondition(key, entry.mod_revision if entry is not None else 0)


def plan_put(view: View, record: IssuedCertificate | OwnCertificate | CertificateIssuer, reason: str) -> Change:
    key = key_of(record)
    return Change(puts=(PutRecord(key, record),), preconditions=(unchanged(view, key),), reason=reason)
