"""ConsoleAddressService handlers that publish and unpublish the console, and report its status."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from cloudless.adapters.pki.certificate_files import ServerCertificate
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.secrets.certificates import build_certificate_info, read_pem_fields
from cloudless.coordinator.api.secrets.secret_store_preconditions import require_encryption
from cloudless.coordinator.api.state_access import WriteDecision, check_revision, serialize_request, with_puts
from cloudless.coordinator.identity.caller import current_actor
from cloudless.coordinator.identity.secret_encryption import encrypt_private_key
from cloudless.core import keys
from cloudless.core.model import OwnCertificate, PublishedConsole, RouteTls
from cloudless.core.network.certificates.certificate_operations import require_current
from cloudless.core.network.certificates.tls_hosts import build_console_tls_host
from cloudless.core.network.console.coordinator_hosts import list_candidates
from cloudless.core.network.console.publication import CONSOLE_NAMESPACE, find_console_origin, find_published_console
from cloudless.core.network.console.status import describe_console
from cloudless.core.network.external_access import console_publishing
from cloudless.core.state import View
from cloudless.core.state.cluster_view import revision_of
from cloudless.errors import Conflict, FieldViolation, InvalidSpec
from cloudless.rpc import codec
from cloudless.rpc.v1 import console_address_pb2 as pb
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1.common_pb2 import ReadOptions

_TLS_MODES = {
    objects_pb2.ROUTE_TLS_UNSPECIFIED: None,
    objects_pb2.ROUTE_TLS_AUTO: RouteTls.AUTO,
    objects_pb2.ROUTE_TLS_INTERNAL: RouteTls.INTERNAL,
    objects_pb2.ROUTE_TLS_OWN: RouteTls.OWN,
}
_SUBJECT = "the console's address"


class ConsoleAddressHandlers:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._issuer = context.issuer

    async def GetConsoleStatus(self, request: pb.GetConsoleStatusRequest, context: Any) -> pb.GetConsoleStatusResponse:
        view = await self._access.read_view(request.read, context)
        console, status = find_published_console(view), describe_console(view, self._access.clock.wall_ms())
        return pb.GetConsoleStatusResponse(
            header=self._access.header(),
            state=status.state.value,
            url=find_console_origin(view),
            console=codec.to_message(console, objects_pb2.PublishedConsole) if console else None,
            certificate=build_certificate_info([status.certificate]) if status.certificate else None,
            servers=[
                pb.ConsoleServer(
                    node_id=server.node_id, host=server.host, https_port=server.https_port, problem=server.problem
                )
                for server in status.servers
            ],
            problem=status.problem,
            hint=status.hint,
            revision=revision_of(view, keys.PUBLISHED_CONSOLE),
        )

    async def PublishConsole(self, request: pb.PublishConsoleRequest, context: Any) -> pb.PublishConsoleResponse:
        certificate = _read_certificate(request)

        def decide(view: View) -> WriteDecision:
            return self._decide_publishing(view, request, certificate)

        if request.dry_run:
            decision = decide(await self._access.read_view(ReadOptions(), context))
            return pb.PublishConsoleResponse(header=self._access.header(), **decision.answer)
        chain = certificate.chain.pem if certificate else ""
        without_key = pb.PublishConsoleRequest(host=request.host, tls=request.tls, certificate=chain)
        written = await self._access.write(request.options, serialize_request(without_key), decide, context)
        return pb.PublishConsoleResponse(header=self._access.header(written.revision), **written.answer)

    async def UnpublishConsole(self, request: pb.UnpublishConsoleRequest, context: Any) -> pb.UnpublishConsoleResponse:
        def decide(view: View) -> WriteDecision:
            check_revision(revision_of(view, keys.PUBLISHED_CONSOLE), request.options, _SUBJECT)
            if (change := console_publishing.plan_unpublishing(view)) is None:
                return WriteDecision(None, {"changed": False})
            message = f"the console is no longer published at {find_console_origin(view)}"
            event = self._access.event("ConsoleUnpublished", "cluster", message)
            # A full store accepts only deletions, so the certificate's record is then deleted instead of emptied.
            deletes_only = replace(change, puts=(), deletes=(*change.deletes, *(put.key for put in change.puts)))
            return WriteDecision(with_puts(change, event), {"changed": True}, deletes_only=deletes_only)

        content = serialize_request(request)
        written = await self._access.write(request.options, content, decide, context, allow_low_space=True)
        return pb.UnpublishConsoleResponse(header=self._access.header(written.revision), **written.answer)

    def _decide_publishing(
        self, view: View, request: pb.PublishConsoleRequest, certificate: ServerCertificate | None
    ) -> WriteDecision:
        existing = find_published_console(view)
        record = self._build_record(request, existing)
        require_encryption(view, "published consoles")
        check_revision(revision_of(view, keys.PUBLISHED_CONSOLE), request.options, _SUBJECT)
        if request.if_private and existing is not None:
            raise Conflict(f"the console is already published at {existing.host}", hint="review its current address")
        change = console_publishing.plan_publishing(view, record, self._encrypt(certificate) if certificate else None)
        source = build_console_tls_host(view, record).source.value
        answer = {
            "changed": change is not None,
            "host": record.host,
            "replaced_host": existing.host if existing and existing.host != record.host else "",
            "certificate_source": source,
            "addresses": sorted({candidate.node.host for candidate in list_candidates(view)}),
        }
        message = f"published the console at {record.host} (certificate: {source})"
        event = self._access.event("ConsolePublished", "cluster", message)
        return WriteDecision(None if change is None else with_puts(change, event), answer)

    def _build_record(self, request: pb.PublishConsoleRequest, existing: PublishedConsole | None) -> PublishedConsole:
        host, port = console_publishing.parse_address(request.host)
        default_tls = existing.tls if existing and existing.host == host else RouteTls.AUTO
        return PublishedConsole(
            host=host,
            port=port,
            tls=RouteTls.OWN if request.certificate else _TLS_MODES[request.tls] or default_tls,
            published_at_ms=self._access.clock.wall_ms(),
            published_by=current_actor(),
        )

    def _encrypt(self, certificate: ServerCertificate) -> OwnCertificate:
        require_current(certificate.chain, self._access.clock.wall_ms())
        key = encrypt_private_key(
            self._issuer.get_cluster_key(), certificate.key_pem, console_publishing.CERTIFICATE_KEY
        )
        return OwnCertificate(
            namespace=CONSOLE_NAMESPACE, name=console_publishing.CERTIFICATE_NAME, chain=certificate.chain, key=key
        )


def _read_certificate(request: pb.PublishConsoleRequest) -> ServerCertificate | None:
    """Validate the TLS settings of a request, and return its custom certificate if it has one."""
    if request.tls not in _TLS_MODES:
        raise InvalidSpec([FieldViolation("tls", "must be auto, internal or own, because the console requires HTTPS")])
    if not request.certificate and not request.private_key:
        return None
    if _TLS_MODES[request.tls] not in (None, RouteTls.OWN):
        raise InvalidSpec([FieldViolation("tls", "must be omitted or own if you provide a certificate")])
    if not request.certificate:
        raise InvalidSpec([FieldViolation("certificate", "is required if you provide a private key")])
    return read_pem_fields({"certificate": request.certificate}, request.private_key)
