"""An identity directory rejects damaged or exposed files."""

import pytest

from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.core.identity.identity_uri import IdentityKind
from cloudless.errors import BadCredentials
from tests.unit.coordinator.identity.authorizer_fixtures import THEIRS, build


@pytest.fixture
def directory(tmp_path):
    made = IdentityDir(tmp_path)
    made.store(build(IdentityKind.PERSON, "ann"))
    return made


@pytest.mark.parametrize(
    "spoil",
    [
        lambda held, other: (other.key_pem + held.chain_pem, held.roots_pem),
        lambda held, other: (held.key_pem + held.chain_pem, other.roots_pem),
        lambda held, other: (held.key_pem + held.chain_pem, held.chain_pem.partition(b"\n-----BEGIN")[0] + b"\n"),
        lambda held, other: (held.key_pem + held.chain_pem, b"\xff"),
        lambda held, other: (held.key_pem + held.chain_pem[:200], held.roots_pem),
        lambda held, other: (held.chain_pem + held.key_pem, held.roots_pem),
        lambda held, other: (held.key_pem, held.roots_pem),
        lambda held, other: (b"", held.roots_pem),
    ],
    ids=["other key", "other CA", "itself as CA", "no roots", "cut off", "key last", "no certificate", "empty"],
)
def test_damaged_files_are_rejected(directory, spoil):
    identity, roots = spoil(directory.load(), build(IdentityKind.PERSON, "ann", THEIRS))
    directory.identity_file.write_bytes(identity)
    directory.roots_file.write_bytes(roots)
    with pytest.raises(BadCredentials):
        directory.load()


def test_a_key_that_others_may_read_is_refused(directory):
    directory.identity_file.chmod(0o644)
    with pytest.raises(BadCredentials, match="other users can access the private file"):
        directory.load()
