"""What proxies are told beside the service map: certificates with their keys, ACME challenges, hashed logins.

Every coordinator builds the same value from the same state, so an agent that changes coordinators reloads nothing.
What is damaged is left out, and holds up nothing else.
"""

from __future__ import annotations

import asyncio

from loguru import logger

from cloudless.adapters.pki.passwords import hash_password
from cloudless.coordinator.agents.secrets import OpenSealed
from cloudless.core.keys import Kind
from cloudless.core.model import IssuedCertificate, OwnCertificate, Record, Route, SecretVersion, WorkloadRecord
from cloudless.core.network.certificates.records import key_of, list_issued
from cloudless.core.network.certificates.sources import find_served, map_tls_hosts
from cloudless.core.network.logins import Login, list_login_secrets, read_logins
from cloudless.core.network.service_map import ProxyCertificate, ProxySecrets
from cloudless.core.secrets import find_secret, label_of
from cloudless.core.secrets.records import Held
from cloudless.core.state import Transition, View
from cloudless.errors import BadCredentials


def affects_proxy_secrets(transition: Transition) -> bool:
    """Return whether `ProxySecretsBuilder.build` may return something else after it."""
    if transition.kind is Kind.WORKLOAD:
        return _routes_of(transition.before) != _routes_of(transition.after)
    return transition.kind in (Kind.ISSUED_CERTIFICATE, Kind.OWN_CERTIFICATE, Kind.SECRET)


def find_login_problems(view: View, open_sealed: OpenSealed | None, namespace: str, name: str) -> tuple[str, ...]:
    """Return why a secret lets fewer users in than it should. Raises Unavailable while its key is not held."""
    held = find_secret(view, namespace, name)
    if held is None:
        return (f"it does not exist: `cloudless secret set {name} -n {namespace}`",)
    return _read_secret(open_sealed, held)[1]


class ProxySecretsBuilder:
    """Builds them again and again, hashing each version of a secret once. `open_sealed` None: there is no TLS."""

    def __init__(self, open_sealed: OpenSealed | None) -> None:
        self._open_sealed = open_sealed
        self._last = ProxySecrets()
        self._hashed: dict[str, str] = {}

    async def build(self, view: View) -> ProxySecrets:
        """Return those of the view as it is at the call: the same object as before if nothing in them has changed.

        Raises Unavailable while a cluster key is on its way to this coordinator.
        """
        certificates = self._list_certificates(view)
        challenges = {one.order.token: one.order.answer for one in list_issued(view) if one.order and one.order.token}
        secrets = [held for named in list_login_secrets(view) if (held := find_secret(view, *named)) is not None]
        built = ProxySecrets(certificates=certificates, challenges=challenges, logins=await self._map_logins(secrets))
        if built != self._last:
            self._last = built
        return self._last

    def _list_certificates(self, view: View) -> tuple[ProxyCertificate, ...]:
        served: dict[str, tuple[IssuedCertificate | OwnCertificate, list[str]]] = {}
        for wanted in map_tls_hosts(view).values():
            if (found := find_served(view, wanted)) is not None:
                served.setdefault(key_of(found), (found, []))[1].append(wanted.host)
        certificates = []
        for label, (record, hosts) in served.items():
            if record.chain and record.key and (key := _open(self._open_sealed, record.key, label)):
                certificates.append(ProxyCertificate(hosts=tuple(hosts), chain=record.chain.pem, key=key.decode()))
        return tuple(certificates)

    async def _map_logins(self, secrets: list[Held]) -> dict[str, str]:
        hashed, logins = {}, {}
        for held in secrets:
            name = f"{held.record.namespace}/{held.record.name}"
            version = f"{name}/{held.newest.number}/{held.newest.id}"
            if version not in self._hashed:
                good, problems = _read_secret(self._open_sealed, held)
                if problems:
                    logger.warning("not all logins of {} are taken: {}", name, problems[0])
                lines = await asyncio.to_thread(_hash_logins, good, version)
                self._hashed[version] = lines
            hashed[version] = logins[name] = self._hashed[version]
        self._hashed = hashed
        return {name: lines for name, lines in logins.items() if lines}


def _read_secret(open_sealed: OpenSealed | None, held: Held) -> tuple[tuple[Login, ...], tuple[str, ...]]:
    value = _open(open_sealed, held.newest, label_of(held.record.namespace, held.record.name, held.newest.number))
    return read_logins(value) if value is not None else ((), ("it cannot be unsealed: set it again",))


def _open(open_sealed: OpenSealed | None, version: SecretVersion, label: str) -> bytes | None:
    if not version.sealed_with:
        return version.sealed
    try:
        return open_sealed(version, label) if open_sealed is not None else None
    except BadCredentials as error:
        logger.warning("proxies have to do without it: {}", error)
        return None


def _hash_logins(logins: tuple[Login, ...], version: str) -> str:
    return "\n".join(
        f"{one.user}:{one.password if one.hashed else hash_password(one.password, f'{version}/{one.user}')}"
        for one in logins
    )


def _routes_of(record: Record | None) -> tuple[Route, ...]:
    return record.spec.service.routes if isinstance(record, WorkloadRecord) and not record.deleted_at_ms else ()
