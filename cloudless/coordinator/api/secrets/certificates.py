"""CertificateService handlers that list, store, delete and renew the certificates of routes.

Private keys never appear in a response or in a stored request record.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from cloudless.adapters.pki.certificate_files import ServerCertificate, read_certificate_files
from cloudless.coordinator.api.secrets.secret_store_preconditions import require_encryption
from cloudless.coordinator.api.state_access import (
    StateAccess,
    WriteDecision,
    check_revision,
    serialize_request,
    with_puts,
)
from cloudless.coordinator.identity.caller import may_see
from cloudless.coordinator.identity.certificate_issuer import Issuer
from cloudless.coordinator.identity.secret_encryption import encrypt_private_key
from cloudless.core import keys
from cloudless.core.model import CertificateChain, OwnCertificate
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.network.certificates import certificate_operations
from cloudless.core.network.certificates.certificate_catalog import (
    INTERNAL,
    find_issuer,
    key_of,
    list_custom,
    list_issued,
)
from cloudless.core.network.certificates.status import CertificateStatus, list_certificate_statuses
from cloudless.core.network.certificates.tls_hosts import CertificateSource
from cloudless.core.state import View
from cloudless.core.state.cluster_view import revision_of
from cloudless.errors import Conflict, FieldViolation, InvalidSpec, NotFound
from cloudless.rpc.v1 import certificate_pb2 as pb

PEM_LENGTH_MAX = 64 * 1024


class CertificateHandlers:
    """Handle the RPCs of CertificateService."""

    def __init__(self, access: StateAccess, issuer: Issuer) -> None:
        self._access = access
        self._issuer = issuer

    async def ListCertificates(self, request: pb.ListCertificatesRequest, context: Any) -> pb.ListCertificatesResponse:
        view = await self._access.read_view(request.read, context)
        certificates = [
            info
            for info in _list_certificates(view, self._access.clock.wall_ms())
            if request.namespace in ("", info.namespace) and may_see(info.namespace)
        ]
        certificates.sort(key=lambda info: (not info.namespace, info.namespace, info.name))
        return pb.ListCertificatesResponse(header=self._access.header(), certificates=certificates)

    async def SetCertificate(self, request: pb.SetCertificateRequest, context: Any) -> pb.SetCertificateResponse:
        namespace, name = _parse_certificate_ref(request.namespace, request.name)
        certificate = read_pem_fields({"chain": request.chain}, request.private_key)
        certificate_operations.require_hosts(certificate.chain, request.required_hosts)
        store_key = keys.own_certificate(namespace, name)

        def decide(view: View) -> WriteDecision:
            require_encryption(view, "custom certificates")
            certificate_operations.require_current(certificate.chain, self._access.clock.wall_ms())
            check_revision(revision_of(view, store_key), request.options, f"certificate {name}")
            if request.create_only and revision_of(view, store_key):
                raise Conflict(f"certificate {name} already exists", hint="replace it, or choose another name")
            key = encrypt_private_key(self._issuer.get_cluster_key(), certificate.key_pem, store_key)
            record = OwnCertificate(namespace=namespace, name=name, chain=certificate.chain, key=key)
            if (change := certificate_operations.plan_storing(view, record)) is None:
                return WriteDecision(None, {"changed": False})
            message = f"valid until {certificate_operations.format_time(certificate.chain.not_after_ms)}"
            event = self._access.event("CertificateSet", f"certificate/{namespace}/{name}", message)
            return WriteDecision(with_puts(change, event), {"changed": True})

        without_key = pb.SetCertificateRequest(namespace=namespace, name=name, chain=certificate.chain.pem)
        replaces = revision_of(self._access.view, store_key) > 0  # a full store must not block a renewal
        written = await self._access.write(
            request.options, serialize_request(without_key), decide, context, allow_low_space=replaces
        )
        return pb.SetCertificateResponse(
            header=self._access.header(written.revision),
            changed=written.answer["changed"],
            lacks_intermediates=certificate.lacks_intermediates,
            hosts=certificate_operations.list_hosts_served(self._access.view, namespace, name),
        )

    async def DeleteCertificate(
        self, request: pb.DeleteCertificateRequest, context: Any
    ) -> pb.DeleteCertificateResponse:
        namespace, name = _parse_certificate_ref(request.namespace, request.name)

        def decide(view: View) -> WriteDecision:
            change = certificate_operations.plan_deletion(view, namespace, name)
            check_revision(change.preconditions[0].mod_revision, request.options, f"certificate {name}")
            if not request.force and (hosts := certificate_operations.list_hosts_served(view, namespace, name)):
                raise Conflict(
                    f"certificate {name} is in use for the host names "
                    f"{', '.join(hosts[:3])}{' and more' if hosts[3:] else ''}",
                    hint="replace the certificate with `cloudless certificate set`, or pass --force to delete "
                    "it. Deleting it disables HTTPS for these hosts until they get a new certificate",
                )
            event = self._access.event("CertificateDeleted", f"certificate/{namespace}/{name}", "deleted")
            return WriteDecision(with_puts(change, event), {})

        written = await self._access.write(
            request.options, serialize_request(request), decide, context, allow_low_space=True
        )
        return pb.DeleteCertificateResponse(header=self._access.header(written.revision))

    async def RenewCertificate(self, request: pb.RenewCertificateRequest, context: Any) -> pb.RenewCertificateResponse:
        def decide(view: View) -> WriteDecision:
            tls_host = certificate_operations.get_tls_host(view, request.namespace, request.host)
            change = certificate_operations.plan_renewal(view, tls_host, self._access.clock.wall_ms())
            event = self._access.event(
                "CertificateRenewalAsked", f"certificate/{tls_host.host}", "an immediate renewal was requested"
            )
            return WriteDecision(with_puts(change, event), {})

        written = await self._access.write(
            request.options, serialize_request(request), decide, context, allow_low_space=True
        )
        return pb.RenewCertificateResponse(header=self._access.header(written.revision))

    async def GetCertificateRoot(
        self, request: pb.GetCertificateRootRequest, context: Any
    ) -> pb.GetCertificateRootResponse:
        issuer = find_issuer(await self._access.read_view(request.read, context), INTERNAL)
        if issuer is None:
            raise NotFound(
                "the cluster has no internal certificate authority yet",
                hint="the CA is created automatically when you add a route with `tls: internal` or with a "
                "local host name such as app.localhost",
            )
        return pb.GetCertificateRootResponse(header=self._access.header(), root_pem=issuer.root_pem)


def _parse_certificate_ref(namespace: str, name: str) -> tuple[str, str]:
    values = {"namespace": namespace or "default", "name": name}
    message = "must be 1 to 63 characters long and contain only a-z, 0-9, '-' and '.'"
    if problems := [
        FieldViolation(field, message) for field, text in values.items() if not NAME_PATTERN.fullmatch(text)
    ]:
        raise InvalidSpec(problems)
    return values["namespace"], name


def read_pem_fields(chain_fields: dict[str, str], private_key: str) -> ServerCertificate:
    """Parse the certificate of a request. `chain_fields` maps field names to PEM text. Raises InvalidSpec."""
    pem_fields = chain_fields | ({"private_key": private_key} if private_key else {})
    message = f"exceeds the limit of {PEM_LENGTH_MAX} characters"
    if problems := [FieldViolation(field, message) for field, text in pem_fields.items() if len(text) > PEM_LENGTH_MAX]:
        raise InvalidSpec(problems)
    return read_certificate_files({field: text.encode() for field, text in pem_fields.items()})


def _list_certificates(view: View, now_ms: int) -> Iterator[pb.CertificateInfo]:
    statuses = list_certificate_statuses(view, now_ms)
    yield from (build_certificate_info([status]) for status in statuses if not status.name)
    for custom in list_custom(view):
        served = [status for status in statuses if (status.namespace, status.name) == (custom.namespace, custom.name)]
        info = (
            build_certificate_info(served)
            if served
            else _to_unused_message(custom.namespace, custom.name, CertificateSource.OWN, custom.chain)
        )
        info.revision = revision_of(view, key_of(custom))
        yield info
    for issued in list_issued(view):
        if issued.unused_since_ms and issued.chain is not None and issued.issuer != INTERNAL:
            yield _to_unused_message("", issued.host, CertificateSource.ACME, issued.chain)


def build_certificate_info(statuses: list[CertificateStatus]) -> pb.CertificateInfo:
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


def _to_unused_message(
    namespace: str, name: str, source: CertificateSource, chain: CertificateChain
) -> pb.CertificateInfo:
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
