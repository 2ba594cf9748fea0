"""Resolve the context, coordinator addresses and credentials of a connection, for both the CLI and the public API.

Explicit settings take precedence over the CI credential or the selected context, which take precedence over the
defaults. With a CI credential, nothing is read from or written to the configuration directory. The CLI loads this
module on every start, so it imports everything else on first use.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from cloudless.client.environment import CREDENTIAL_VARIABLE
from cloudless.errors import BadCredentials, Unauthenticated, Unavailable, UserError

if TYPE_CHECKING:
    from cloudless.client.identity.ci_session import CiSession
    from cloudless.client.identity.contexts import Context
    from cloudless.client.identity.coordinator_cache import KnownCoordinators
    from cloudless.client.transport.failover import NoCoordinatorReachable
    from cloudless.client.transport.sync_client import Client
    from cloudless.errors import CloudlessError
    from cloudless.ports import Credentials

DEFAULT_COORDINATORS = ("127.0.0.1:8080", "127.0.0.1:8082", "127.0.0.1:8084")
DEFAULT_TIMEOUT_S = 10.0


@dataclass(kw_only=True)
class ConnectionSettings:
    """The settings that select a cluster and an identity.

    `coordinators_given` is true if the user specified `coordinators` explicitly. An empty `context` selects the current
    context. An empty `namespace` means `default` for a single object and all namespaces for a list.
    `ci_credential` is the value of a CI credential, which replaces the current context. An empty value is an error
    instead of a fallback to the context, because CI systems expand an undefined secret to an empty string.
    """

    coordinators: tuple[str, ...] = DEFAULT_COORDINATORS
    coordinators_given: bool = False
    context: str = ""
    namespace: str = ""
    timeout_s: float = DEFAULT_TIMEOUT_S
    ci_credential: str | None = field(default_factory=lambda: os.environ.get(CREDENTIAL_VARIABLE), repr=False)
    ci_credential_is_argument: bool = False
    context_applied: bool = False
    _matched_context: str | None = None
    _ci_session: CiSession | None = None
    _prepared_client: Client | None = None

    def has_target(self) -> bool:
        """Return whether addresses, a CI credential or a context select a cluster."""
        return self.coordinators_given or self.ci_credential is not None or self.find_context() is not None

    def prepare_client(self) -> None:
        """Start connecting in the background, and keep the client for the next call of `client`."""
        self._prepared_client = self.client()
        self._prepared_client.start_connecting()

    def close_prepared_client(self) -> None:
        """Close the prepared client if nobody has taken it."""
        if self._prepared_client is not None:
            self.client().close()

    def client(self) -> Client:
        """Create a client for the selected coordinators.

        The caller must close the client, for example with a `with` statement. The client keeps the context's list of
        coordinators up to date and explains the likely cause if no coordinator responds.
        """
        from cloudless.client.transport.sync_client import Client

        if (prepared := self._prepared_client) is not None:
            self._prepared_client = None
            return prepared
        known, credentials = self._load_known_coordinators(), self.credentials()

        def explain(silence: NoCoordinatorReachable) -> CloudlessError:
            from cloudless.client.transport import connection_diagnosis as reasons

            error = reasons.diagnose_unreachable(silence, credentials)
            if credentials is None and (isinstance(error, Unauthenticated) or not self.coordinators_given):
                error.hint += f". In a CI job, set {CREDENTIAL_VARIABLE} (see `cloudless credential create`)"
            return error

        addresses = self.addresses()
        if known is not None and not self.coordinators_given:
            addresses = (*addresses, *known.directory.fallbacks(addresses))
        return Client(addresses, self.timeout_s, credentials, known, explain)

    def addresses(self) -> tuple[str, ...]:
        """Return the coordinator addresses that the user specified, or that the CI credential or context contains.

        Raises Unavailable if DNS cannot resolve any of the addresses.
        """
        from cloudless.client.transport.seed_resolution import find_addresses

        if self.ci_credential is not None:
            return self._get_ci_session().get_addresses()
        known = None if self.coordinators_given else self._load_known_coordinators()
        if known is None or not known.directory.addresses(()):
            return find_addresses(self.coordinators, os.environ)
        try:
            return known.directory.addresses(find_addresses(self.coordinators, os.environ))
        except Unavailable:
            return known.directory.addresses(())

    def _load_known_coordinators(self) -> KnownCoordinators | None:
        context = self.find_context()
        if context is None:
            return None
        from cloudless.client.identity.contexts import ContextFile
        from cloudless.client.identity.coordinator_cache import KnownCoordinators

        return KnownCoordinators(ContextFile(), context)

    def credentials(self) -> Credentials | None:
        """Return the user's credentials, or None for plaintext connections. Raises BadCredentials."""
        if self.ci_credential is not None:
            return self._get_ci_session().get_credentials()
        context = self.find_context()
        if context is None:
            return None
        from cloudless.adapters.pki.identity_dir import IdentityDir
        from cloudless.client.identity.contexts import ContextFile
        from cloudless.core.identity.certificate_renewal import Freshness

        stored = IdentityDir(ContextFile().identity_path(context.name)).load()
        if stored is None or stored.freshness(int(time.time() * 1000)) is Freshness.FRESH:
            return stored
        from cloudless.client.identity.login import find_credentials  # Loading the renewal doubles the start-up time.

        return find_credentials(ContextFile(), context, find_known=self.addresses)

    def _get_ci_session(self) -> CiSession:
        from cloudless.client.identity.ci_session import CiSession, read_credential

        if self._ci_session is None:
            credential = read_credential(self.ci_credential or "", is_argument=self.ci_credential_is_argument)
            if self.context:
                raise UserError(
                    f"cannot use both the CI credential {credential.name} and the context {self.context}",
                    hint=f"unset either {CREDENTIAL_VARIABLE} or CLOUDLESS_CONTEXT",
                )
            self._ci_session = CiSession(
                credential, self.coordinators if self.coordinators_given else (), self.timeout_s
            )
        return self._ci_session

    def find_context(self) -> Context | None:
        """Return the explicitly selected context or the current context, or None if there is no context.

        If the user gives coordinator addresses but no context, return the context that is logged in to the cluster at
        those addresses. If there is no such context, the connection is anonymous. Raises NotFound.
        """
        if self.ci_credential is not None:
            return None
        from cloudless.client.identity.contexts import ContextFile

        file = ContextFile()
        config = file.load()
        if self.coordinators_given and not self.context:
            if self._matched_context is None and config.contexts:
                from cloudless.client.identity.context_detection import detect_context

                self._matched_context = detect_context(file, config, self.coordinators) or ""
            return config.contexts.get(self._matched_context or "")
        name = self.context or config.current
        return config.get(name) if name else None

    def apply_context(self) -> None:
        """Fill in unset values from the CI credential or the selected context.

        Explicit values take precedence. Only the first call has an effect.
        """
        if self.context_applied:
            return
        self.context_applied = True
        if self.ci_credential is not None:
            with suppress(BadCredentials):  # only commands that connect to the cluster need a valid credential
                self.namespace = self.namespace or self._get_ci_session().credential.namespace
        context = self.find_context()
        if context is not None:
            if not self.coordinators_given and context.coordinators:
                self.coordinators = context.coordinators
            self.namespace = self.namespace or context.namespace
