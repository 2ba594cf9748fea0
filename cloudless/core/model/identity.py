"""Records for certificate authorities (CAs), join tokens and enrolled identities.

An authority record contains a CA and its encrypted private key. A token allows a client to enroll, and an identity
record represents an enrolled client. A certificate only proves *who* a client is. The permissions are stored in the
identity record, so a role change or a revocation takes effect on the next call instead of when the certificate expires.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from cloudless.core.model.unknown_fields import Evolving, Record


class Role(Enum):
    """The role of an identity, which determines its permissions.

    The following roles are for users. Each role includes the permissions of the previous role.

    VIEWER    can view workloads, nodes and events
    OPERATOR  can change workloads and nodes
    ADMIN     can change the cluster itself, including members, tokens, CAs and backups
    """

    COORDINATOR = "COORDINATOR"
    AGENT = "AGENT"
    VIEWER = "VIEWER"
    OPERATOR = "OPERATOR"
    ADMIN = "ADMIN"


class AuthorityPurpose(Enum):
    """The type of connection for which a CA signs certificates.

    Each purpose has a separate CA, so that a certificate for one purpose cannot be used for another.

    CLUSTER       connections between coordinators, agents and users
    ETCD_PEERS    connections between etcd members
    ETCD_CLIENTS  connections from etcd clients, which are always coordinators
    """

    CLUSTER = "CLUSTER"
    ETCD_PEERS = "ETCD_PEERS"
    ETCD_CLIENTS = "ETCD_CLIENTS"


class AuthorityPhase(Enum):
    """The lifecycle phase of a CA. See `cloudless.core.identity.ca_rotation`.

    DISTRIBUTING  the CA is trusted, but does not sign until all members have received it
    ISSUING       the CA is trusted and signs certificates; each purpose has one CA in this phase
    RETIRING      the CA is trusted until its last certificate expires, and is then deleted
    """

    DISTRIBUTING = "DISTRIBUTING"
    ISSUING = "ISSUING"
    RETIRING = "RETIRING"


@dataclass(frozen=True, slots=True, kw_only=True)
class Endorsement(Evolving):
    """A CA's signature over the pin of its successor. `signer_key` is the public key of the signing CA, in DER."""

    signer_key: bytes
    pin: str
    signature: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class AuthorityRecord(Record):
    """A certificate authority (CA) of the cluster.

    `sealed_key` is the private key, encrypted with the cluster key named `sealed_with`. `pin` is the hash of the public
    key, which is included in join tokens. `leaf_lifetime_s` is the lifetime of the certificates that the CA signs. It
    is stored here so that all coordinators use the same lifetime and a rotation can determine how long to wait.
    `endorsements` link the earlier CAs to this CA, oldest first. See `cloudless.adapters.pki.ca_endorsements`.
    """

    id: str
    purpose: AuthorityPurpose
    generation: int
    phase: AuthorityPhase
    phase_since_ms: int
    certificate_pem: str
    sealed_key: bytes
    sealed_with: str
    pin: str
    not_after_ms: int
    leaf_lifetime_s: int
    created_at_ms: int = 0
    endorsements: tuple[Endorsement, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenRecord(Record):
    """A stored join token, which contains a hash of the secret instead of the secret itself.

    `secret_hash` is the hexadecimal SHA-256 hash of the ID and the secret. `names` restricts the names that can enroll
    to exact IDs or to prefixes that end in `*`. If it is empty, any name can enroll. `namespaces` is copied to a user's
    identity, and an empty tuple means all namespaces. `pin` identifies the CA that the token string refers to.
    `session_id` is the console session that created the token, if any. `access_ends_at_ms` is copied to the identity.
    """

    id: str
    secret_hash: str
    role: Role
    names: tuple[str, ...] = ()
    namespaces: tuple[str, ...] = ()
    uses_total: int = 1
    uses_left: int = 1
    created_at_ms: int = 0
    created_by: str = ""
    expires_at_ms: int = 0
    revoked_at_ms: int = 0
    pin: str = ""
    description: str = ""
    session_id: str = ""
    access_ends_at_ms: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class IdentityRecord(Record):
    """An enrolled coordinator, agent or user, or a CI credential.

    `key_hashes` identifies the identity's public keys, newest first. No other key is accepted for this identity.
    `enrolled_by` is the ID of the join token, or the identity that approved the enrollment. `namespaces` restricts a
    user to these namespaces, and an empty tuple means all namespaces. `cluster_keys` lists the names of the cluster
    keys that a coordinator reports to have. `expires_at_ms` and `last_used_at_ms` are set only for CI credentials.
    A `console_only` user has no key, and can sign in only to the published console. `access_ends_at_ms` is set
    only for a user whose access expires.
    """

    name: str
    role: Role
    namespaces: tuple[str, ...] = ()
    key_hashes: tuple[str, ...] = ()
    enrolled_at_ms: int = 0
    enrolled_by: str = ""
    revoked_at_ms: int = 0
    revoked_reason: str = ""
    cluster_keys: tuple[str, ...] = ()
    expires_at_ms: int = 0
    last_used_at_ms: int = 0
    console_only: bool = False
    previews_max: int = 0
    access_ends_at_ms: int = 0

    @property
    def kind_name(self) -> str:
        """The type of the identity in its key. CI credentials have user roles, but only they have `expires_at_ms`."""
        if self.expires_at_ms:
            return "ci"
        return self.role.name.lower() if self.role in (Role.COORDINATOR, Role.AGENT) else "person"


class KeyPhase(Enum):
    """The phase of a cluster key rotation. See `cloudless.core.identity.key_rotation`.

    WANTED        the leader has to generate a new key
    DISTRIBUTING  coordinators are fetching the new key, and nothing is encrypted with it yet
    DONE          all values are encrypted with the new key
    """

    WANTED = "WANTED"
    DISTRIBUTING = "DISTRIBUTING"
    DONE = "DONE"


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyRotationRecord(Record):
    """The state of the most recent cluster key rotation.

    `key` is the name of the new key. It is empty in the WANTED phase.
    """

    phase: KeyPhase
    phase_since_ms: int
    key: str = ""
