"""Manage the HTTPS certificates of the ingress proxies."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from cloudless.client.operations.polling import wait_for
from cloudless.client.progress import warn
from cloudless.client.transport.rpc_catalog import (
    DELETE_CERTIFICATE,
    GET_CERTIFICATE_ROOT,
    LIST_CERTIFICATES,
    RENEW_CERTIFICATE,
    SET_CERTIFICATE,
)
from cloudless.client.transport.sync_client import Client
from cloudless.core.text.control_characters import escape_controls
from cloudless.errors import Conflict
from cloudless.rpc.v1 import certificate_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions, WriteOptions

if TYPE_CHECKING:
    from cloudless.adapters.pki.certificate_files import ServerCertificate

FAILURE_SETTLE_S = 10.0
"""How long a failure must stay unchanged to count. An attempt that is starting still shows the previous error."""


def list_certificates(
    client: Client, namespace: str = "", *, read: ReadOptions | None = None
) -> list[pb.CertificateInfo]:
    """Return the certificates of a namespace, or of all namespaces if `namespace` is empty."""
    request = pb.ListCertificatesRequest(read=read, namespace=namespace)
    return list(client.call(LIST_CERTIFICATES, request).certificates)


def set_certificate(
    client: Client, namespace: str, name: str, bundle: ServerCertificate, *, request_id: str = "", if_revision: int = 0
) -> pb.SetCertificateResponse:
    """Store or replace a custom certificate. `read_certificate_files` creates the `bundle`."""
    request = pb.SetCertificateRequest(
        options=WriteOptions(request_id=request_id, if_revision=if_revision),
        namespace=namespace,
        name=name,
        chain=bundle.chain.pem,
        private_key=bundle.key_pem.decode(),
    )
    response = client.call(SET_CERTIFICATE, request)
    warn_about_incomplete_chain(bundle)
    return response


def warn_about_incomplete_chain(bundle: ServerCertificate) -> None:
    if bundle.lacks_intermediates:
        warn(
            "the certificate chain is missing intermediate certificates, so most clients will reject it; "
            "run the command again with the full chain"
        )


def delete_certificate(client: Client, namespace: str, name: str, *, force: bool = False) -> None:
    """Delete a custom certificate. Without `force`, the request is rejected while a route uses the certificate."""
    client.call(DELETE_CERTIFICATE, pb.DeleteCertificateRequest(namespace=namespace, name=name, force=force))


def renew_certificate(client: Client, namespace: str, host: str) -> None:
    """Request a new certificate for a host name, without waiting for it. An empty `namespace` matches any namespace."""
    client.call(RENEW_CERTIFICATE, pb.RenewCertificateRequest(namespace=namespace, host=host))


def wait_renewed(client: Client, namespace: str, host: str, timeout_s: float) -> None:
    """Wait for the result of `renew_certificate`. Raises Conflict if the attempt fails, or WaitTimeout."""
    name = host.lower().rstrip(".")
    retries_seen_s: dict[int, float] = {}

    def poll() -> tuple[bool, None, str]:
        issued = (entry for entry in list_certificates(client, namespace) if entry.source != "OWN")
        certificate = next((entry for entry in issued if entry.name == name), None)
        if certificate is None or certificate.state == "UNUSED":
            raise Conflict(f"the certificate of {host} was not renewed, because no route uses it anymore")
        problem = escape_controls(certificate.problem)
        if problem and certificate.next_try_ms:
            seen_s = retries_seen_s.setdefault(certificate.next_try_ms, time.monotonic())
            if time.monotonic() - seen_s >= FAILURE_SETTLE_S:
                raise Conflict(f"the certificate of {host} was not renewed: {problem}", hint=certificate.hint)
        return certificate.state == "VALID", None, problem or "the certificate is being ordered"

    wait_for(poll, timeout_s, f"renewed: the certificate of {host}")


def get_root_certificate(client: Client, *, read: ReadOptions | None = None) -> str:
    """Return the root certificate of the internal CA for routes, in PEM format."""
    return client.call(GET_CERTIFICATE_ROOT, pb.GetCertificateRootRequest(read=read)).root_pem
