"""Build the secret data for the nodes that run the HTTP proxy: TLS certificates and keys, ACME challenges, hashed
basic auth passwords and error pages.

Every coordinator builds the same value from the same state, so an agent that switches coordinators does not reload its
proxy. Corrupt secrets are skipped and do not block the other secrets.
"""

from __future__ import annotations

import asyncio

from loguru import logger

from cloudless.adapters.pki.passwords import hash_password
from cloudless.coordinator.agents.secrets import DecryptSecret
from cloudless.core.keys import Kind
from cloudless.core.model import (
    AuthorityPurpose,
    IssuedCertificate,
    OwnCertificate,
    Record,
    Route,
    SecretVersion,
    WorkloadRecord,
)
from cloudless.core.network.basic_auth import Login, list_login_secrets, read_logins
from cloudless.core.network.certificates.certificate_catalog import key_of, list_issued
from cloudless.core.network.certificates.tls_hosts import build_console_tls_host, find_served, map_tls_hosts
from cloudless.core.network.console.publication import CONSOLE_NAMESPACE, find_published_console
from cloudless.core.network.service_map import ProxyCertificate, ProxyConsole, ProxySecrets
from cloudless.core.secrets import encryption_label, find_secret
from cloudless.core.secrets.page_configs import map_error_pages
from cloudless.core.secrets.secret_catalog import StoredSecret
from cloudless.core.state import Transition, View
from cloudless.errors import BadCredentials


def affects_proxy_secrets(transition: Transition) -> bool:
    """Return whether a cluster state change may affect the certificates, credentials or pages of the HTTP proxy."""
    if transition.kind is Kind.WORKLOAD:
        return _routes_of(transition.before) != _routes_of(transition.after)
    return transition.kind in (
        Kind.ISSUED_CERTIFICATE,
        Kind.OWN_CERTIFICATE,
        Kind.SECRET,
        Kind.CONFIG,
        Kind.PUBLISHED_CONSOLE,
        Kind.AUTHORITY,
    )


def find_login_problems(view: View, decrypt_secret: DecryptSecret | None, namespace: str, name: str) -> tuple[str, ...]:
    """Validate a secret that contains HTTP basic auth credentials, and return any problems.

    Raises Unavailable while this coordinator does not have the key that decrypts the secret.
    """
    secret = find_secret(view, namespace, name)
    if secret is None:
        return (f"the secret does not exist; create it with `cloudless secret set {name} -n {namespace}`",)
    return _read_login_secret(decrypt_secret, secret)[1]


class ProxySecretsBuilder:
    """Builds the proxy secrets and caches the password hashes of each secret version.

    `decrypt_secret` is None if the cluster runs without TLS.
    """

    def __init__(self, decrypt_secret: DecryptSecret | None) -> None:
        self._decrypt_secret = decrypt_secret
        self._last = ProxySecrets()
        self._hashed: dict[str, str] = {}

    async def build(self, view: View) -> ProxySecrets:
        """Build the secrets for proxy nodes from the current cluster state.

        If the secrets have not changed, the previous object is returned. Raises Unavailable while this coordinator is
        still fetching a cluster key.
        """
        certificates = self._list_certificates(view)
        challenges = {
            issued.order.token: issued.order.answer
            for issued in list_issued(view)
            if issued.order and issued.order.token
        }
        secrets = [secret for ref in list_login_secrets(view) if (secret := find_secret(view, *ref)) is not None]
        console = find_published_console(view)
        built = ProxySecrets(
            certificates=certificates,
            challenges=challenges,
            logins=await self._map_logins(secrets),
            console=ProxyConsole(host=console.host) if console else None,
            error_pages=map_error_pages(view),
        )
        if built != self._last:
            self._last = built
        return self._last

    def build_console(self, view: View) -> ProxyConsole | None:
        """Build the console's route, including its private key. Only coordinator hosts may receive the result."""
        if (console := find_published_console(view)) is None:
            return None
        record = find_served(view, build_console_tls_host(view, console))
        authorities = (entry.record for entry in view.authorities.values())
        return ProxyConsole(
            host=console.host,
            upstreams=tuple(sorted(set(console.coordinators.values()))),
            roots=tuple(sorted(ca.certificate_pem for ca in authorities if ca.purpose is AuthorityPurpose.CLUSTER)),
            certificate=self._decrypt_certificate(record, [console.host]) if record else None,
        )

    def _list_certificates(self, view: View) -> tuple[ProxyCertificate, ...]:
        served: dict[str, tuple[IssuedCertificate | OwnCertificate, list[str]]] = {}
        for tls_host in map_tls_hosts(view).values():
            if tls_host.namespace != CONSOLE_NAMESPACE and (certificate := find_served(view, tls_host)) is not None:
                served.setdefault(key_of(certificate), (certificate, []))[1].append(tls_host.host)
        return tuple(filter(None, (self._decrypt_certificate(record, hosts) for record, hosts in served.values())))

    def _decrypt_certificate(
        self, record: IssuedCertificate | OwnCertificate, hosts: list[str]
    ) -> ProxyCertificate | None:
        if record.chain and record.key and (key := _decrypt(self._decrypt_secret, record.key, key_of(record))):
            return ProxyCertificate(hosts=tuple(hosts), chain=record.chain.pem, key=key.decode())
        return None

    async def _map_logins(self, secrets: list[StoredSecret]) -> dict[str, str]:
        hashed, logins = {}, {}
        for secret in secrets:
            name = f"{secret.record.namespace}/{secret.record.name}"
            version = f"{name}/{secret.newest.number}/{secret.newest.id}"
            if version not in self._hashed:
                valid_logins, problems = _read_login_secret(self._decrypt_secret, secret)
                if problems:
                    logger.warning("ignoring invalid basic authentication entries in secret {}: {}", name, problems[0])
                lines = await asyncio.to_thread(_hash_logins, valid_logins, version)
                self._hashed[version] = lines
            hashed[version] = logins[name] = self._hashed[version]
        self._hashed = hashed
        return {name: lines for name, lines in logins.items() if lines}


def _read_login_secret(
    decrypt_secret: DecryptSecret | None, secret: StoredSecret
) -> tuple[tuple[Login, ...], tuple[str, ...]]:
    value = _decrypt(
        decrypt_secret,
        secret.newest,
        encryption_label(secret.record.namespace, secret.record.name, secret.newest.number),
    )
    return read_logins(value) if value is not None else ((), ("the secret cannot be decrypted; set its value again",))


def _decrypt(decrypt_secret: DecryptSecret | None, version: SecretVersion, label: str) -> bytes | None:
    if not version.sealed_with:
        return version.sealed
    try:
        return decrypt_secret(version, label) if decrypt_secret is not None else None
    except BadCredentials as error:
        logger.warning("skipping a proxy secret that cannot be decrypted: {}", error)
        return None


def _hash_logins(logins: tuple[Login, ...], version: str) -> str:
    return "\n".join(
        f"{login.user}:{login.password if login.hashed else hash_password(login.password, f'{version}/{login.user}')}"
        for login in logins
    )


def _routes_of(record: Record | None) -> tuple[Route, ...]:
    return record.spec.service.routes if isinstance(record, WorkloadRecord) and not record.deleted_at_ms else ()
