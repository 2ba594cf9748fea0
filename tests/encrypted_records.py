"""A cluster with one record of every kind, in which each encrypted field has its own plaintext.

The fields are found in the models and not in the declarations, so a field that a declaration omits fails the tests.
"""

import dataclasses
import itertools
import time
from dataclasses import replace

from cloudless.adapters.pki.certificate_authority import decrypt_authority, reencrypt_authority
from cloudless.adapters.pki.cluster_key_store import Vault, generate_key_material
from cloudless.adapters.pki.encryption import ClusterKey
from cloudless.coordinator.identity.certificate_issuer import Issuer
from cloudless.coordinator.identity.secret_encryption import plan_secret_reencryption
from cloudless.core import keys
from cloudless.core.identity.key_rotation import OLD_KEY_RETENTION_MS, obsolete_keys, plan_reencryption
from cloudless.core.keys import Kind
from tests.architecture.stored_records import fill
from tests.harness.builders import TestCluster

STORED_LABELS = {Kind.SECRET: "secret/{}/{}/{number}", Kind.REGISTRY_LOGIN: "registry-login/{}/{}/{number}"}
"""The labels that earlier releases used instead of the etcd key."""


def map_ciphertexts(key, value, convert, path=""):
    """Replace each ciphertext in a value with the `(ciphertext, key name)` from `convert`, at any depth."""
    if isinstance(value, tuple):
        return tuple(map_ciphertexts(key, item, convert, path) for item in value)
    if not dataclasses.is_dataclass(value):
        return value
    changes = {}
    for field in dataclasses.fields(value):
        content, place = getattr(value, field.name), f"{path}.{field.name}"
        if field.name.startswith("sealed") and isinstance(content, bytes):
            kind, parts = keys.parse(key)
            label = STORED_LABELS[kind].format(*parts, number=value.number) if kind in STORED_LABELS else key
            changes[field.name], changes["sealed_with"] = convert(key + place, content, value.sealed_with, label)
        elif field.name != "sealed_with":
            changes[field.name] = map_ciphertexts(key, content, convert, place)
    return replace(value, **changes)


class EncryptedRecords:
    def __init__(self):
        self.key_material = generate_key_material("shop", int(time.time() * 1000))
        self.records = {keys.authority(record.id): record for record in self.key_material.records}
        self._places = set()
        numbers = itertools.count(3)
        for kind in Kind:
            if kind not in (Kind.AUTHORITY, Kind.CONFIG):  # A config has the model of a secret, but is in plaintext.
                self._add(kind.declaration, fill(kind.declaration.record_class, numbers))

    def _add(self, declaration, record):
        def encrypt(place, _ciphertext, _key_name, label):
            self._places.add(place)
            return self.key_material.cluster_key.encrypt(place.encode(), label), self.key_material.cluster_key.name

        key = declaration.build_key(*declaration.find_parts(record) or ["name"] * declaration.template.count("{}"))
        if (encrypted := map_ciphertexts(key, record, encrypt)) != record:
            self.records[key] = encrypted

    def rotate_key(self, directory):
        """Re-encrypt everything as the leader does, and delete the old key."""
        old, new, cluster, vault = self.key_material.cluster_key, ClusterKey.new(), TestCluster(), Vault(directory)
        for key, record in self.records.items():
            cluster.put(key, record)
        vault.save(replace(self.key_material, other_keys=(new,)))
        view = cluster.machine
        issuer = Issuer(vault, view, clock=None)

        def commit(change):
            assert not cluster.commit([change])
            self.records |= {put.key: put.record for put in change.puts}

        while change := plan_secret_reencryption(view, issuer, new):
            commit(change)
        authorities = [reencrypt_authority(decrypt_authority(one, old), new) for one in self.key_material.records]
        commit(plan_reencryption(view, authorities, new.name, 0))
        assert obsolete_keys(view, [old.name, new.name], OLD_KEY_RETENTION_MS) == {old.name}
        self.key_material = replace(self.key_material, cluster_key=new, records=tuple(authorities))

    def assert_decryptable(self, records, cluster_key):
        decrypted = set()

        def decrypt(place, ciphertext, key_name, label):
            assert key_name == cluster_key.name, f"{place} still needs the old key"
            assert cluster_key.decrypt(ciphertext, label) == place.encode()
            decrypted.add(place)
            return ciphertext, key_name

        for key, record in records.items():
            if keys.parse(key).kind is Kind.AUTHORITY:
                decrypt_authority(record, cluster_key)
            else:
                map_ciphertexts(key, record, decrypt)
        assert decrypted == self._places
        assert len(decrypted) >= 10
