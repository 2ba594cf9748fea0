"""The setup that `test_authorizer` shares with other test modules."""

from __future__ import annotations

import time
from typing import Any

from cloudless.adapters.pki.cluster_key_store import KeyMaterial, generate_key_material
from cloudless.adapters.pki.credentials import Credentials, build_credentials
from cloudless.adapters.pki.csr import key_to_pem, new_key
from cloudless.core import keys
from cloudless.core.identity.identity_uri import Identity, IdentityKind, kind_of
from cloudless.core.model import AuthorityPurpose, IdentityRecord, Role
from tests.harness.builders import TestCluster

CLUSTER = AuthorityPurpose.CLUSTER
NOW_MS = int(time.time() * 1000)
DAY_MS = 86_400_000
OURS, THEIRS = generate_key_material("ours", NOW_MS - 7 * DAY_MS), generate_key_material("theirs", NOW_MS)


def build(kind: IdentityKind, name: str, holdings: KeyMaterial = OURS, now_ms: int = NOW_MS) -> Credentials:
    key, authority = new_key(), holdings.decrypt_issuing(CLUSTER)
    identity = Identity(holdings.cluster_id, kind, name)
    chain = authority.chain_pem(authority.sign_identity(identity, key.public_key(), now_ms))
    return build_credentials(chain, key_to_pem(key), holdings.roots_pem(CLUSTER))


def enrol(cluster: TestCluster, credentials: Credentials, role: Role, **fields: Any) -> None:
    record = IdentityRecord(name=credentials.identity.name, role=role, key_hashes=(credentials.key_hash,), **fields)
    cluster.put(keys.identity(kind_of(role).value, record.name), record)
