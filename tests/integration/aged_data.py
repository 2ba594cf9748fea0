"""The kept data as they are found later: every certificate in them has run out, and some tokens are forgotten.

They were made on one day, and their certificates lasted 24 hours. So that the test is the same on any day, each
certificate is signed again by the cluster's own authority, for the same key and names, with dates that are past.
"""

from __future__ import annotations

import datetime
import json
import re
import shutil
import subprocess
import time
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes

from cloudless.adapters.pki.authority import Authority
from cloudless.adapters.pki.certificate import to_pem
from cloudless.adapters.pki.vault import Vault
from cloudless.core.identity.plans import REVOKED_KEPT_MS, TOKEN_KEPT_MS
from cloudless.core.model import AuthorityPurpose

EXPIRED_FOR = datetime.timedelta(days=2)
LIFETIME = datetime.timedelta(days=1)
_END = "-----END CERTIFICATE-----\n"
_GONE = re.compile(r"(tokens|identities): \(.*'([^']+)'\) is gone")
_NEXT_PHASE = re.compile(r"authorities\[.*'([^']+)'\]\.phaseSinceMs: was \d+, is \d+")


def copy_aged(kept: Path, into: Path) -> Path:
    """Return a folder like `kept` whose coordinator, agents and people have certificates that ran out two days ago."""
    shutil.copytree(kept, into, ignore=shutil.ignore_patterns("*.whl"))
    home = into / "home"
    home.mkdir(mode=0o755)
    subprocess.run(["tar", "-xJf", into / "single.tar.xz", "-C", home], check=True)
    holdings = Vault(home / "keeper-1" / "identity").load()
    assert holdings is not None
    authorities = {one.certificate.subject: one for one in map(holdings.open_issuing, AuthorityPurpose)}
    for path in sorted(home.rglob("*.pem")):
        before, begin, rest = path.read_text(encoding="utf-8").partition("-----BEGIN CERTIFICATE-----")
        first, _, others = rest.partition(_END)
        certificate = x509.load_pem_x509_certificate((begin + first + _END).encode())
        if certificate.issuer != certificate.subject:
            aged = to_pem([_sign_again(certificate, authorities[certificate.issuer])])
            path.write_text(before + aged + others, encoding="utf-8")
    (into / "single.tar.xz").chmod(0o600)
    subprocess.run(["tar", "-cf", into / "single.tar.xz", "-I", "xz -0", "-C", home, "."], check=True)
    return into


def _sign_again(certificate: x509.Certificate, authority: Authority) -> x509.Certificate:
    ended = datetime.datetime.now(datetime.UTC) - EXPIRED_FOR
    made = (
        x509.CertificateBuilder()
        .subject_name(certificate.subject)
        .issuer_name(certificate.issuer)
        .public_key(certificate.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(ended - LIFETIME)
        .not_valid_after(ended)
    )
    for extension in certificate.extensions:
        made = made.add_extension(extension.value, extension.critical)
    return made.sign(authority.key, hashes.SHA256())


def find_missing(verdict: str, expected: Path) -> list[str]:
    """Return what `look.py` complains of, but for what time has done.

    Old tokens and revoked identities are forgotten, and a rotation of authorities takes the step that is due.
    """
    told = verdict.rpartition("}\n")[2].splitlines()
    now_ms = time.time_ns() // 1_000_000
    kept = json.loads(expected.read_text(encoding="utf-8"))
    forgotten = {
        one["id"] for one in kept["tokens"] if (one["revokedAtMs"] or one["expiresAtMs"]) < now_ms - TOKEN_KEPT_MS
    }
    records = [one["record"] for one in kept["identities"]]
    forgotten |= {one["name"] for one in records if 0 < one["revokedAtMs"] < now_ms - REVOKED_KEPT_MS}
    missing = [line for line in told if line != "everything is there" and not line.startswith("it runs in namespace")]
    due = {one["purpose"] for one in kept["authorities"] if 0 < one["nextPhaseAtMs"] < now_ms}
    rotating = {one["id"] for one in kept["authorities"] if one["purpose"] in due}
    missing = [line for line in missing if not ((moved := _NEXT_PHASE.fullmatch(line)) and moved[1] in rotating)]
    return [line for line in missing if not ((gone := _GONE.fullmatch(line)) and gone[2] in forgotten)]
