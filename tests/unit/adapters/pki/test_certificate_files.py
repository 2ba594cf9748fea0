"""Parsing of user-supplied certificate files, and strict validation of certificates from the internal CA."""

import ssl
from contextlib import suppress

import pytest
from cryptography.hazmat.primitives.asymmetric import ed25519, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    PrivateFormat,
    pkcs7,
    pkcs12,
)

from cloudless.adapters.pki.certificate_files import read_certificate_files
from cloudless.adapters.pki.server_certificates import (
    build_root,
    build_signing_request,
    new_key_pem,
    sign_host,
    to_key_pem,
)
from cloudless.errors import InvalidSpec
from tests.unit.adapters.pki.certificate_files_fixtures import (
    ENCRYPTED,
    KEY,
    LEAF,
    LOCK,
    NOW_MS,
    PARSED,
    PARSED_KEY,
    ROOT,
    ROOT_KEY,
)

ALL = KEY + LEAF + ROOT

FORMS = {
    "fullchain": [LEAF + ROOT, KEY],
    "wrong order": [KEY, ROOT + LEAF],
    "twice, with a stranger": [LEAF, ALL, build_root(new_key_pem(), NOW_MS).encode()],
    "Notepad": [b"\xef\xbb\xbf" + ALL.replace(b"\n", b"\r\n")],
    "PowerShell": [ALL.decode().encode("utf-16")],
    "one line": [ALL.replace(b"\n", b"")],
    "JSON": [ALL.replace(b"\n", b"\\n")],
    "YAML": [b"tls: |\n  " + ALL.replace(b"\n", b"\n  ")],
    "DER": [KEY, *(one.public_bytes(Encoding.DER) for one in PARSED)],
    "PKCS 7": [KEY, pkcs7.serialize_certificates(PARSED, Encoding.PEM)],
    "PKCS 12": [pkcs12.serialize_key_and_certificates(b"a", PARSED_KEY, PARSED[0], PARSED[1:], LOCK)],
    "encrypted": [LEAF + ROOT, ENCRYPTED],
    "encrypted of old": [LEAF + ROOT, PARSED_KEY.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, LOCK)],
}
MISTAKES = {
    "key: the private key is missing": [LEAF],
    "certificate: the files contain a key but no certificate": [KEY],
    "key: the key does not match": [LEAF, to_key_pem(rsa.generate_private_key(65537, 2048))],
    "key: the files contain several private keys": [ALL, ROOT_KEY],
    "key: browsers do not support this type of private key; use RSA": [
        LEAF,
        to_key_pem(ed25519.Ed25519PrivateKey.generate()),
    ],
    "f0: PEM block 3 .* is truncated": [ALL[:-60]],
    "f0: the file contains a signing request": [build_signing_request("app.test", KEY), KEY],
    "f1: the file contains no certificate and no key": [LEAF, b""],
    "f1: the file cannot be decrypted with this password": [LEAF, ENCRYPTED],
    "has no DNS subject alternative name": [ROOT, ROOT_KEY],
}


def read(contents, password):
    return read_certificate_files({f"f{n}": one for n, one in enumerate(contents)}, lambda _: password)


@pytest.mark.parametrize("form", FORMS)
def test_every_form_comes_to_the_same(form):
    found = read(FORMS[form], b"tiger")
    assert (found.chain.pem.encode(), found.chain.hosts, found.key_pem) == (LEAF + ROOT, ("app.test",), KEY)


@pytest.mark.parametrize("words", MISTAKES)
def test_a_mistake_is_named(words):
    with pytest.raises(InvalidSpec, match=words):
        read(MISTAKES[words], b"lion")


@pytest.mark.parametrize("host", ["app.test", "*.app.test", "nas", "192.0.2.1", f"{'a' * 63}.{'b' * 63}.test"])
def test_a_strict_client_takes_what_the_internal_authority_signs(host, tmp_path):
    (tmp_path / "all").write_bytes(KEY + sign_host(host, KEY, ROOT.decode(), ROOT_KEY, NOW_MS).pem.encode())
    serving, asking = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), ssl.create_default_context(cadata=ROOT.decode())
    serving.load_cert_chain(tmp_path / "all")
    asking.verify_flags |= ssl.VERIFY_X509_STRICT
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = asking.wrap_bio(down, up, server_hostname=host.replace("*", "any"))
    for side in (client, serving.wrap_bio(up, down, server_side=True)) * 3:
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    assert client.getpeercert()
