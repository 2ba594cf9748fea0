"""Obtain, store and renew the certificate that authenticates this node.

A node without an identity enrolls with its join token and retries indefinitely. A node that has an identity starts
immediately, even if the certificate has expired, because its tasks must run when no coordinator is reachable. An
expired certificate is renewed by proving possession of its key. If the identity has been revoked and the agent is
started with a new token, the node enrolls again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from loguru import logger

from cloudless.adapters.grpc.identity_client import call_identity_service
from cloudless.adapters.pki.credentials import Credentials
from cloudless.adapters.pki.enrollment import CertificateRenewer, enroll, enroll_with_retries, reenroll
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.adapters.seeds.dns_lookup import NetworkLookup
from cloudless.adapters.seeds.enrollment_addresses import EnrollmentAddresses
from cloudless.core.identity.certificate_renewal import Freshness
from cloudless.core.model import Role
from cloudless.core.text.setting_parsers import ENROL_PORT
from cloudless.errors import BadCredentials, BadSettings, CloudlessError, Denied, Unauthenticated
from cloudless.ports import Clock
from cloudless.settings import AgentSettings, read_token

IDENTITY_CHECK_TIMEOUT_S = 3.0
"""The maximum time that startup waits to check whether the cluster still accepts the node's identity."""


class NodeCredentials:
    """A `CredentialSource` that returns this node's most recently renewed credentials."""

    def __init__(
        self, directory: IdentityDir, credentials: Credentials, enrollment_endpoints: EnrollmentAddresses, clock: Clock
    ) -> None:
        self.directory = directory
        self._enrollment_endpoints = enrollment_endpoints
        self._pins_revision = 0
        self._find_coordinators: Callable[[], Sequence[str]] = tuple
        self._renewed: Callable[[], None] = lambda: None
        self._rejected: Callable[[], None] = lambda: None
        self._keeper = CertificateRenewer(
            directory,
            credentials,
            self._find_addresses,
            call_identity_service,
            clock,
            self._on_change,
            lambda: self._rejected(),
        )

    def __call__(self) -> Credentials:
        return self._keeper.credentials

    async def run(
        self,
        find_coordinators: Callable[[], Sequence[str]],
        renewed: Callable[[], None],
        rejected: Callable[[], None] = lambda: None,
    ) -> None:
        """Renew the certificate whenever it is due, until canceled.

        Calls `renewed` after each renewal, and `rejected` if the cluster no longer accepts the node's identity.
        """
        self._find_coordinators = find_coordinators
        self._renewed = renewed
        self._rejected = rejected
        await self._keeper.run()

    def follow_authorities(self, pins: Sequence[str], revision: int) -> None:
        """Apply a coordinator's list of trusted CAs, unless another coordinator has sent a newer list."""
        if pins and revision >= self._pins_revision:
            self._pins_revision = revision
            self._keeper.follow_authorities(pins)

    def _find_addresses(self) -> Sequence[str]:
        if self._keeper.needs_reenrollment():
            return self._enrollment_endpoints.current()
        return self._find_coordinators()

    def _on_change(self, credentials: Credentials) -> None:
        self._renewed()


async def obtain_credentials(settings: AgentSettings, clock: Clock) -> NodeCredentials:
    """Return this node's credentials, enrolling the node first if it has no identity.

    Enrollment is retried indefinitely. Raises BadCredentials if enrollment requires a join token and none is set. If
    the cluster rejects the token, its error is raised.
    """
    directory = IdentityDir(settings.identity_dir)
    enrollment_endpoints = EnrollmentAddresses(
        settings.enrol_addresses, settings.coordinators, ENROL_PORT, NetworkLookup(settings.dns_servers), clock
    )
    credentials = directory.load()
    try:
        token = read_token(settings.join_token, settings.join_token_file)
    except BadSettings:
        if credentials is None:
            raise
        token = ""  # the token is no longer needed, so its file may have been deleted
    if credentials is not None and (token or credentials.freshness(clock.wall_ms()) is Freshness.EXPIRED):
        addresses = await enrollment_endpoints.find()
        if token:
            credentials = await _reenroll_if_rejected(directory, credentials, token, addresses)
    if credentials is None:
        if not token:
            raise BadCredentials(
                f"this node has no identity in {directory.path}",
                hint="set CLOUDLESS_JOIN_TOKEN to a token from `cloudless token create --role agent`, or set "
                "CLOUDLESS_TLS_ENABLED=false if the cluster runs on a loopback address",
            )
        credentials = await enroll_with_retries(
            directory, token, settings.node_id, Role.AGENT, enrollment_endpoints.find, call_identity_service, clock
        )
    return NodeCredentials(directory, credentials, enrollment_endpoints, clock)


async def _reenroll_if_rejected(
    directory: IdentityDir, existing: Credentials, token: str, addresses: Sequence[str]
) -> Credentials:
    """Re-enroll with the join token if the cluster rejects the node's identity. Return the credentials to use.

    The node keeps its existing identity if no coordinator responds. It also keeps the identity if the token is rejected
    too, so that the agent can still manage its tasks.
    """
    try:
        async with asyncio.timeout(IDENTITY_CHECK_TIMEOUT_S):
            return await reenroll(directory, existing, addresses, call_identity_service)
    except (Denied, Unauthenticated) as error:
        logger.warning("the cluster no longer accepts this node's identity: {}", error)
    except (CloudlessError, OSError, TimeoutError) as error:
        logger.debug("cannot check whether this node's identity is still valid: {}", error)
        return existing
    try:
        enrolled = await enroll(directory, token, existing.identity.name, Role.AGENT, addresses, call_identity_service)
    except (CloudlessError, OSError) as error:
        logger.warning("cannot enroll this node with its join token: {}", error)
        return existing
    logger.info("re-enrolled as {}", enrolled.identity)
    return enrolled
