"""The setup that `test_certificate_files` shares with other test modules."""

import time

from cryptography import x509
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    PrivateFormat,
    load_pem_private_key,
)

from cloudless.adapters.pki.server_certificates import (
    build_root,
    new_key_pem,
    sign_host,
)

NOW_MS = int(time.time() * 1000)
KEY, ROOT_KEY = new_key_pem(), new_key_pem()
ROOT = build_root(ROOT_KEY, NOW_MS).encode()
LEAF = sign_host("app.test", KEY, ROOT.decode(), ROOT_KEY, NOW_MS).pem.encode()
PARSED, PARSED_KEY = x509.load_pem_x509_certificates(LEAF + ROOT), load_pem_private_key(KEY, None)
LOCK = BestAvailableEncryption(b"tiger")
ENCRYPTED = PARSED_KEY.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, LOCK)
