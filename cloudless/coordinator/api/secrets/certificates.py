"""List, store, delete and renew the certificates of routes. No answer has a private key, nor a request's record."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from cloudless.adapters.pki.certificate_files import ServerCertificate, read_certificate_files
from cloudless.coordinator.api.access import Access, Decided, check_revision, content_of, with_puts
from cloudless.coordinator.api.secrets.sealing import require_sealing
from cloudless.coordinator.identity.issuer import Issuer
from cloudless.coordinator.identity.sealed_secrets import seal_private_key
from cloudless.core import keys
from cloudless.core.model import CertificateChain, OwnCertificate
from cloudless.core.network.certificates import requests
from cloudless.core.network.certificates.records import INTERNAL, find_issuer, key_of, list_issued, list_own, unchanged
from cloudless.core.network.certificates.sources import CertificateSource
from cloudless.core.network.certificates.status import CertificateStatus, list_certificate_statuses
from cloudless.core.network.settings import LEVEL
from cloudless.core.state import View
from cloudless.errors import Conflict, InvalidSpec, NotFound, Problem
from cloudless.rpc.v1 import certificate_pb2 as pb

PEM_LENGTH_MAX = 64 * 1024


class Certificates:
    """What CertificateService answers."""

    def __init__(self, access: Access, issuer: Issuer) -> None:
        self._access = access
        self._issuer = issuer

    async def ListCertificates(self, request: pb.ListCertificatesRequest, context: Any) -> pb.ListCertificatesResponse:
        view = await self._access.settle(request.read, context)
        found = [one for one in _list(view, self._access.clock.wall_ms()) if request.namespace in ("", one.namespace)]
        found.sort(key=lambda one: (not one.namespace, one.namespace, one.name))
        return pb.ListCertificatesResponse(header=self._access.header(), certificates=found)

    async def SetCertificate(self, request: pb.SetCertificateRequest, context: Any) -> pb.SetCertificateResponse:
        namespace, name = _read_ref(request.namespace, request.name)
        given = _read_certificate(request)
        place = keys.own_certificate(namespace, name)

        def decide(view: View) -> Decided:
            require_sealing(view, "own certificates", LEVEL)
            requests.require_current(given.chain, self._access.clock.wall_ms())
            check_revision(unchanged(view, place).mod_revision, request.options, f"certificate {name}")
            key = seal_private_key(self._issuer.get_cluster_key(), given.key_pem, place)
            record = OwnCertificate(namespace=namespace, name=name, chain=given.chain, key=key)
            if (change := requests.plan_storing(view, record)) is None:
                return Decided(None, {"changed": False})
            words = f"valid until {requests.format_time(given.chain.not_after_ms)}"
            event = self._access.event("CertificateSet", f"certificate/{namespace}/{name}", words)
            return Decided(with_puts(change, event), {"changed": True})

        bare = pb.SetCertificateRequest(namespace=namespace, name=name, chain=given.chain.pem)
        replaces = unchanged(self._access.view, place).mod_revision > 0  # must not expire for want of space
        written = await self._access.write(request.options, content_of(bare), decide, context, makes_room=replaces)
        return pb.SetCertificateResponse(
            header=self._access.header(written.revision),
            changed=written.answer["changed"],
            hosts=requests.list_hosts_served(self._access.view, namespace, name),
        )

    async def DeleteCertificate(
        self, request: pb.DeleteCertificateRequest, context: Any
    ) -> pb.DeleteCertificateResponse:
        namespace, name = _read_ref(request.namespace, request.name)

        def decide(view: View) -> Decided:
            change = requests.plan_deletion(view, namespace, name)
            check_revision(change.preconditions[0].mod_revision, request.options, f"certificate {name}")
            if not request.force and (hosts := requests.list_hosts_served(view, namespace, name)):
                raise Conflict(
                    f"certificate {name} is in use for {', '.join(hosts[:3])}{' and more' if hosts[3:] else ''}",
                    hint="`certificate set` replaces it; with --force its hosts have no HTTPS until they get another",
                )
            event = self._access.event("CertificateDeleted", f"certificate/{namespace}/{name}", "deleted")
            return Decided(with_puts(change, event), {})

        written = await self._access.write(request.options, content_of(request), decide, context, makes_room=True)
        return pb.DeleteCertificateResponse(header=self._access.header(written.revision))

    async def RenewCertificate(self, request: pb.RenewCertificateRequest, context: Any) -> pb.RenewCertificateResponse:
        def decide(view: View) -> Decided:
            wanted = requests.get_tls_host(view, request.namespace, request.host)
            change = requests.plan_renewal(view, wanted, self._access.clock.wall_ms())
            event = self._access.event("CertificateRenewalAsked", f"certificate/{wanted.host}", "to be ordered at once")
            return Decided(with_puts(change, event), {})

        written = await self._access.write(request.options, content_of(request), decide, context, makes_room=True)
        return pb.RenewCertificateResponse(header=self._access.header(written.revision))

    async def GetCertificateRoot(
        self, request: pb.GetCertificateRootRequest, context: Any
    ) -> pb.GetCertificateRootResponse:
        found = find_issuer(await self._access.settle(request.read, context), INTERNAL)
        if found is None:
            raise NotFound(
                "the cluster has no internal authority yet",
                hint="it is made with the first route that has `tls: internal`, or a host such as app.localhost",
            )
        return pb.GetCertificateRootResponse(header=self._access.header(), root_pem=found.root_pem)


def _read_ref(namespace: str, name: str) -> tuple[str, str]:
    given = {"namespace": namespace or "default", "name": name}
    words = "must be a name of a-z, 0-9, '-' and '.', at most 63 long"
    if problems := [Problem(field, words) for field, text in given.items() if not keys.NAME_PATTERN.fullmatch(text)]:
        raise InvalidSpec(problems)
    return given["namespace"], name


def _read_certificate(request: pb.SetCertificateRequest) -> ServerCertificate:
    given = {"chain": request.chain} | ({"private_key": request.private_key} if request.private_key else {})
    words = f"has more than {PEM_LENGTH_MAX} characters, which is the limit"
    if problems := [Problem(field, words) for field, text in given.items() if len(text) > PEM_LENGTH_MAX]:
        raise InvalidSpec(problems)
    return read_certificate_files({field: text.encode() for field, text in given.items()})


def _list(view: View, now_ms: int) -> Iterator[pb.CertificateInfo]:
    statuses = list_certificate_statuses(view, now_ms)
    yield from (_to_message([status]) for status in statuses if not status.name)
    for own in list_own(view):
        served = [status for status in statuses if (status.namespace, status.name) == (own.namespace, own.name)]
        info = _to_message(served) if served else _unused(own.namespace, own.name, CertificateSource.OWN, own.chain)
        info.revision = unchanged(view, key_of(own)).mod_revision
        yield info
    for issued in list_issued(view):
        if issued.unused_since_ms and issued.chain is not None and issued.issuer != INTERNAL:
            yield _unused("", issued.host, CertificateSource.ACME, issued.chain)


def _to_message(statuses: list[CertificateStatus]) -> pb.CertificateInfo:
    first = statuses[0]
    return pb.CertificateInfo(
        namespace=first.namespace,
        name=first.name or first.host,
        hosts=[status.host for status in statuses],
        source=first.source.value,
        state=first.state.value,
        usable=first.usable,
        issuer_name=first.issuer_name,
        not_before_ms=first.not_before_ms,
        not_after_ms=first.not_after_ms,
        next_try_ms=first.next_try_ms,
        problem=first.problem,
        hint=first.hint,
    )


def _unused(namespace: str, name: str, source: CertificateSource, chain: CertificateChain) -> pb.CertificateInfo:
    return pb.CertificateInfo(
        namespace=namespace,
        name=name,
        hosts=chain.hosts,
        source=source.value,
        state="UNUSED",
        issuer_name=chain.issuer_name,
        not_before_ms=chain.not_before_ms,
        not_after_ms=chain.not_after_ms,
    )
