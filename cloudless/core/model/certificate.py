"""Records for the TLS certificates that proxies serve and for their issuers.

These certificates are unrelated to the identities of cluster members. Every private key is in PEM format, encrypted
with the cluster key and bound to the etcd key of its record. A cluster without TLS has no cluster key, so `sealed_with`
is "" and the private key is stored in plaintext.
"""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.model.secret import SecretVersion
from cloudless.core.model.unknown_fields import Evolving, Record


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateChain(Evolving):
    """A server certificate followed by its intermediate certificates, with metadata from the server certificate."""

    pem: str
    hosts: tuple[str, ...] = ()
    issuer_name: str = ""
    not_before_ms: int = 0
    not_after_ms: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateOrder(Evolving):
    """The progress of a certificate request to the ACME CA at `directory`.

    `url` identifies an ACME order that any leader can resume. While the order is open, proxies serve `answer` for the
    challenge `token`. `error` is the reason why the last attempt failed. The next attempt is due at `next_try_ms`. A
    user can move it forward, but not before `retry_after_ms`, which is set by the CA. `validations_ms` lists the most
    recent times at which the CA was asked to validate the host.

    `refusals` counts rejections by the CA, and `attempts` counts the attempts since the last rejection. `resumptions`
    is the number of these attempts that resumed the order at `url`. `noted_at_ms` is the time on the leader's clock
    when it set the retry delays.
    """

    directory: str
    attempts: int = 0
    next_try_ms: int = 0
    retry_after_ms: int = 0
    validations_ms: tuple[int, ...] = ()
    error: str = ""
    url: str = ""
    token: str = ""
    answer: str = ""
    refusals: int = 0
    resumptions: int = 0
    noted_at_ms: int = 0
    uses_dns: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class IssuedCertificate(Record):
    """The certificate that the leader has obtained for a host name.

    `issuer` is an ACME directory URL or "internal". `next_key` is the private key for `order`. `duplicates_ms` lists
    the most recent times at which Let's Encrypt issued a certificate for the host. `unused_since_ms` is 0 while a route
    needs the certificate. `waiting_since_ms` is the time at which the first certificate started to wait for proxies to
    start.
    """

    host: str
    issuer: str = ""
    chain: CertificateChain | None = None
    key: SecretVersion | None = None
    renew_at_ms: int = 0
    order: CertificateOrder | None = None
    next_key: SecretVersion | None = None
    duplicates_ms: tuple[int, ...] = ()
    unused_since_ms: int = 0
    waiting_since_ms: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnCertificate(Record):
    """A certificate that a user has uploaded for the routes of a namespace."""

    namespace: str
    name: str
    chain: CertificateChain
    key: SecretVersion


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateIssuer(Record):
    """The private key of the cluster's ACME account or of its internal CA.

    `root_pem` is the root certificate of the internal CA.
    """

    id: str
    key: SecretVersion
    root_pem: str = ""
