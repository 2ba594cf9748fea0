"""Gather what is wrong with the certificates of routes."""

from __future__ import annotations

from cloudless.cli.client.methods import LIST_CERTIFICATES
from cloudless.cli.client.sync_client import Client
from cloudless.core.diagnosis.facts import CertificateFacts, CoordinatorFacts
from cloudless.errors import CloudlessError
from cloudless.ports import Credentials
from cloudless.rpc.v1.certificate_pb2 import ListCertificatesRequest
from cloudless.rpc.v1.common_pb2 import CONSISTENCY_STALE, ReadOptions


def gather_certificates(
    coordinators: tuple[CoordinatorFacts, ...], timeout_s: float, credentials: Credentials | None
) -> tuple[CertificateFacts, ...]:
    """Return what the coordinator with the newest state says; nothing if it cannot, or may not, tell."""
    newest = max((one for one in coordinators if one.revision > 0), key=lambda one: one.revision, default=None)
    if newest is None:
        return ()
    request = ListCertificatesRequest(read=ReadOptions(consistency=CONSISTENCY_STALE))
    try:
        with Client((newest.address,), timeout_s, credentials) as client:
            listed = client.call(LIST_CERTIFICATES, request).certificates
    except CloudlessError:
        return ()
    return tuple(
        CertificateFacts(
            host=host, problem=one.problem, hint=one.hint, usable=one.usable, expired=one.state == "EXPIRED"
        )
        for one in listed
        if one.problem
        for host in one.hosts
    )
