"""Collect problems with the TLS certificates of HTTP routes, for `cluster doctor`."""

from __future__ import annotations

from cloudless.client.operations.network.certificates import list_certificates
from cloudless.client.transport.sync_client import Client
from cloudless.core.monitoring.doctor.facts import CertificateFacts, CoordinatorFacts
from cloudless.errors import CloudlessError
from cloudless.ports import Credentials
from cloudless.rpc.v1.common_pb2 import CONSISTENCY_STALE, ReadOptions


def gather_certificates(
    coordinators: tuple[CoordinatorFacts, ...], timeout_s: float, credentials: Credentials | None
) -> tuple[CertificateFacts, ...]:
    """Fetch the TLS certificate problems of all HTTP routes. The most up-to-date coordinator is queried.

    Returns an empty tuple if the request fails or is denied.
    """
    newest = max(
        (coordinator for coordinator in coordinators if coordinator.revision > 0),
        key=lambda coordinator: coordinator.revision,
        default=None,
    )
    if newest is None:
        return ()
    try:
        with Client((newest.address,), timeout_s, credentials) as client:
            listed = list_certificates(client, read=ReadOptions(consistency=CONSISTENCY_STALE))
    except CloudlessError:
        return ()
    return tuple(
        CertificateFacts(
            host=host,
            problem=certificate.problem,
            hint=certificate.hint,
            usable=certificate.usable,
            expired=certificate.state == "EXPIRED",
        )
        for certificate in listed
        if certificate.problem
        for host in certificate.hosts
    )
