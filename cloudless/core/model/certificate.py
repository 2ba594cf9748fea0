"""The certificates that proxies show, and those who issue them. They have nothing to do with the cluster's identities.

Every private key is PEM, sealed with the cluster key under the key of its record. A cluster without TLS has no cluster
key: there `sealed_with` is "", and the key is in clear.
"""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.model.evolving import Evolving
from cloudless.core.model.secret import SecretVersion


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateChain(Evolving):
    """A server's certificate followed by its intermediates, and what the first one says."""

    pem: str
    hosts: tuple[str, ...] = ()
    issuer_name: str = ""
    not_before_ms: int = 0
    not_after_ms: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateOrder(Evolving):
    """How far it is with getting a certificate from the ACME authority at `directory`.

    `url` names an order that whoever leads can go on with; proxies serve `answer` for `token` meanwhile. `error` is why
    the last attempt failed. The next one is due at `next_try_ms`, which a person may bring forward, but not to before
    `retry_after_ms`, which the authority set. `validations_ms`: when it was last let to validate the host.

    `attempts` were begun since the last of the `refusals`; `resumptions` of them went on with the order at `url`.
    `noted_at_ms`: what the leader's clock said when it set the pauses.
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


@dataclass(frozen=True, slots=True, kw_only=True)
class IssuedCertificate(Evolving):
    """What the leader has got for a host, from `issuer`: an ACME directory, or "internal".

    `next_key` belongs to `order`. `duplicates_ms`: when Let's Encrypt last issued one. `unused_since_ms` is 0 while a
    route needs it. `waiting_since_ms`: since when the first one waits for proxies that are starting.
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
class OwnCertificate(Evolving):
    """One that a person has stored, for the routes of a namespace."""

    namespace: str
    name: str
    chain: CertificateChain
    key: SecretVersion


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateIssuer(Evolving):
    """The key of the cluster's account at an ACME authority, or that of the internal authority with its `root_pem`."""

    id: str
    key: SecretVersion
    root_pem: str = ""
