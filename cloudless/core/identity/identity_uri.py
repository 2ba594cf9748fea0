"""Format and parse identity URIs, and derive TLS server names from them.

    spiffe://<cluster>/coordinator/<id>     spiffe://<cluster>/agent/<id>
    spiffe://<cluster>/person/<name>        spiffe://<cluster>/ci/<name>

A certificate contains exactly one such URI. The signer sets the URI and never copies it from the request. gRPC clients
always verify a DNS name, and any address may change, so server certificates also contain a name that is derived from
the identity: `<id>.coordinator.cloudless` or `<id>.agent.cloudless`. Every coordinator certificate also contains
`coordinator.cloudless`, for clients that accept any coordinator. These names are never resolved in DNS. A client only
specifies the name that it expects.
"""

from __future__ import annotations

import hashlib
import re
from dataclasses import dataclass
from enum import Enum
from typing import TYPE_CHECKING

from cloudless.core.name_patterns import NAME_PATTERN

if TYPE_CHECKING:
    from cloudless.core.model import Role

SUFFIX = "cloudless"
ANY_COORDINATOR = f"coordinator.{SUFFIX}"
"""The DNS name that is included in every coordinator's certificate."""


class IdentityKind(Enum):
    """The type of an identity. The values appear in URIs and store keys."""

    COORDINATOR = "coordinator"
    AGENT = "agent"
    PERSON = "person"
    CI = "ci"


@dataclass(frozen=True, slots=True)
class Identity:
    """A coordinator, agent, user or CI credential of a specific cluster."""

    cluster_id: str
    kind: IdentityKind
    name: str

    @property
    def uri(self) -> str:
        return f"spiffe://{self.cluster_id}/{self.kind.value}/{self.name}"

    @property
    def subject(self) -> str:
        """Return the identity as `KIND/NAME`, which is the form used in events and logs."""
        return f"{self.kind.value}/{self.name}"

    @property
    def serves(self) -> bool:
        """Whether this identity belongs to a server, that is, a coordinator or an agent."""
        return self.kind in (IdentityKind.COORDINATOR, IdentityKind.AGENT)

    def __str__(self) -> str:
        return self.uri


_URI = re.compile(r"spiffe://([a-z0-9][a-z0-9.-]{0,254})/(coordinator|agent|person|ci)/([a-z0-9.-]{1,63})")
_LABEL = re.compile(r"[a-z0-9]([a-z0-9-]*[a-z0-9])?")
_HASHED_LABEL = re.compile(r"id-[0-9a-f]{48}")


def kind_of(role: Role) -> IdentityKind:
    """Map a role to the type of identity that has the role: coordinator, agent or user."""
    # Match by name to avoid importing the model: every command imports this module, but few need the model.
    return IdentityKind.__members__.get(role.name, IdentityKind.PERSON)


def parse_identity_uri(uri: str) -> Identity | None:
    """Parse an identity URI, or return None if the URI is not a valid cloudless identity."""
    match = _URI.fullmatch(uri)
    if match is None or not NAME_PATTERN.fullmatch(match[3]):
        return None
    return Identity(match[1], IdentityKind(match[2]), match[3])


def server_name(kind: IdentityKind, name: str) -> str:
    """Return the DNS name in the certificate of a coordinator or agent.

    An ID may contain dots in positions that are invalid in a host name (`a..b`, `a.-b`). Such an ID is replaced by a
    single label that is derived from its hash. An ID that looks like such a label is also hashed, so that two IDs never
    share a name.
    """
    legal = all(_LABEL.fullmatch(label) for label in name.split("."))
    label = (
        name if legal and not _HASHED_LABEL.fullmatch(name) else f"id-{hashlib.sha256(name.encode()).hexdigest()[:48]}"
    )
    return f"{label}.{kind.value}.{SUFFIX}"


def server_names(identity: Identity) -> tuple[str, ...]:
    """Return all DNS names for an identity's certificate. User certificates have no DNS names."""
    if not identity.serves:
        return ()
    own = server_name(identity.kind, identity.name)
    return (own, ANY_COORDINATOR) if identity.kind is IdentityKind.COORDINATOR else (own,)


def describe_actor(subject: str) -> str:
    """Return a user's plain name. Other identities keep their kind, as in `ci/shop`."""
    return subject.removeprefix(f"{IdentityKind.PERSON.value}/")
