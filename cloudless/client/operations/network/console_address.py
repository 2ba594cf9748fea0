"""Publish the web console at a host name, and make it private again."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cloudless.client.operations.network.certificates import warn_about_incomplete_chain
from cloudless.client.operations.polling import wait_for
from cloudless.client.progress import warn
from cloudless.client.transport.rpc_catalog import GET_CONSOLE_STATUS, PUBLISH_CONSOLE, UNPUBLISH_CONSOLE
from cloudless.client.transport.sync_client import Client
from cloudless.errors import CloudlessError
from cloudless.rpc.v1 import console_address_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions
from cloudless.rpc.v1.objects_pb2 import RouteTls

if TYPE_CHECKING:
    from cloudless.adapters.pki.certificate_files import ServerCertificate


def get_console_status(client: Client, *, read: ReadOptions | None = None) -> pb.GetConsoleStatusResponse:
    return client.call(GET_CONSOLE_STATUS, pb.GetConsoleStatusRequest(read=read))


def publish_console(
    client: Client, host: str, tls: str | None, bundle: ServerCertificate | None
) -> pb.PublishConsoleResponse:
    """Publish the console. `tls` is "auto" or "internal", or None to use `bundle` or keep the current setting."""
    request = pb.PublishConsoleRequest(host=host, tls=RouteTls.Value(f"ROUTE_TLS_{tls or 'unspecified'}".upper()))
    if bundle is not None:
        request.certificate, request.private_key = bundle.chain.pem, bundle.key_pem.decode()
        warn_about_incomplete_chain(bundle)
    response = client.call(PUBLISH_CONSOLE, request)
    if response.replaced_host:
        warn(f"the console is no longer served at {response.replaced_host}, and its users must sign in again")
    return response


def wait_until_served(client: Client, timeout_s: float) -> pb.GetConsoleStatusResponse:
    """Wait until the proxies serve the console. Raises WaitTimeout, or CloudlessError if they cannot serve it."""

    def poll() -> tuple[bool, pb.GetConsoleStatusResponse, str]:
        status = get_console_status(client)
        is_waiting = status.state == "STARTING" or (status.state == "READY" and status.certificate.state == "RENEWING")
        return not is_waiting, status, status.problem or "the certificate is being replaced"

    status = wait_for(poll, timeout_s, "served: the console")
    if status.state == "PRIVATE":
        raise CloudlessError("the console was unpublished while this command was waiting")
    if status.state == "UNAVAILABLE":
        raise CloudlessError(f"the console is published, but is not being served: {status.problem}", hint=status.hint)
    return status


def unpublish_console(client: Client) -> bool:
    """Make the console private. Return False if it was already private."""
    return client.call(UNPUBLISH_CONSOLE, pb.UnpublishConsoleRequest()).changed
