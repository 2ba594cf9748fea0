"""The declarations cover every encrypted field of the models."""

from cloudless.core import keys
from cloudless.core.encrypted_fields import list_ciphertexts
from tests.encrypted_records import EncryptedRecords


def test_every_encrypted_field_is_decryptable_after_a_key_rotation(tmp_path):
    cluster = EncryptedRecords()
    old_key = cluster.key_material.cluster_key
    cluster.rotate_key(tmp_path)
    assert cluster.key_material.cluster_key.name != old_key.name
    cluster.assert_decryptable(cluster.records, cluster.key_material.cluster_key)


def test_the_declared_labels_decrypt_the_stored_values_and_watches_omit_them():
    cluster = EncryptedRecords()
    for key, record in cluster.records.items():
        parsed = keys.parse(key)
        values = list(list_ciphertexts(parsed, record))
        assert values, f"{parsed.kind} declares no encrypted field"
        assert all(cluster.key_material.cluster_key.decrypt(value.data, value.label) for value in values)
        assert not parsed.kind.declaration.is_watchable
