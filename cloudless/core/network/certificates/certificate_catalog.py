"""Read and write the stored records of certificates and issuers."""

from __future__ import annotations

import hashlib

from cloudless.core import keys
from cloudless.core.model import CertificateIssuer, IssuedCertificate, OwnCertificate
from cloudless.core.plan import Change, PutRecord
from cloudless.core.state.cluster_view import View, find_record, list_records, record_unchanged

INTERNAL = "internal"
"""Identifies the internal CA. An ACME CA is identified by its directory URL or by `account_id`."""


def find_issued(view: View, host: str) -> IssuedCertificate | None:
    return find_record(view, IssuedCertificate, host)


def list_issued(view: View) -> list[IssuedCertificate]:
    return list_records(view, IssuedCertificate)


def list_custom(view: View) -> list[OwnCertificate]:
    return list_records(view, OwnCertificate)


def find_issuer(view: View, issuer_id: str) -> CertificateIssuer | None:
    return find_record(view, CertificateIssuer, issuer_id)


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


def plan_put(view: View, record: IssuedCertificate | OwnCertificate | CertificateIssuer, reason: str) -> Change:
    key = key_of(record)
    return Change(puts=(PutRecord(key, record),), preconditions=(record_unchanged(view, key),), reason=reason)
