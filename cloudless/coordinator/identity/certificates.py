"""Renew the certificates of the coordinator and its etcd member.

The certificates are signed from the vault at startup, before the cluster state is loaded. They are signed again halfway
through their lifetime and whenever a certificate authority changes. Their users are then notified: the server uses the
new certificates for new connections, client channels are reopened, and etcd is restarted if it must trust a different
CA.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from loguru import logger

from cloudless.adapters.pki.cluster_key_store import KeyMaterial
from cloudless.adapters.pki.coordinator_credentials import coordinator_identity, ensure_coordinator_credentials
from cloudless.adapters.pki.credentials import Credentials
from cloudless.adapters.pki.etcd_files import EtcdFiles
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.coordinator.state.group_commit import Committer
from cloudless.core.identity.credential_lifecycle import plan_own_identity
from cloudless.core.keys import Kind
from cloudless.core.state import Applied, View
from cloudless.errors import CloudlessError
from cloudless.ports import Clock

CHECK_PERIOD_S = 5.0
RECORD_TIMEOUT_S = 5.0


class CertificateRenewer:
    """Signs and renews the coordinator's own certificates.

    `on_change` is called with the new credentials. `on_etcd_roots` is called when etcd must be restarted to trust a
    different CA.
    """

    def __init__(
        self,
        own_id: str,
        directory: IdentityDir,
        etcd_files: EtcdFiles,
        find_hosts: Callable[[], Sequence[str]],
        clock: Clock,
        *,
        on_change: Callable[[Credentials], None] = lambda credentials: None,
        on_etcd_roots: Callable[[], None] = lambda: None,
    ) -> None:
        self._own_id = own_id
        self._directory = directory
        self._etcd_files = etcd_files
        self._find_hosts = find_hosts
        self._clock = clock
        self._on_change = on_change
        self._on_etcd_roots = on_etcd_roots
        self._credentials: Credentials | None = None
        self._signed_for: tuple[object, ...] = ()
        self._etcd_renew_at_ms = 0
        self._changed = asyncio.Event()

    @property
    def credentials(self) -> Credentials:
        assert self._credentials is not None, (
            "the coordinator's credentials are not available until sign() has been called"
        )
        return self._credentials

    def sign(self, holdings: KeyMaterial) -> Credentials:
        """Renew any certificates that are missing, outdated or about to expire, and return the current credentials.
        Raises BadCredentials or OSError.
        """
        now_ms, previous = self._clock.wall_ms(), self._credentials
        self._credentials = ensure_coordinator_credentials(holdings, self._own_id, self._directory, now_ms)
        signing_inputs = (holdings.records, tuple(self._find_hosts()))
        if signing_inputs != self._signed_for or now_ms >= self._etcd_renew_at_ms:
            identity = coordinator_identity(holdings, self._own_id)
            written = self._etcd_files.write(holdings, identity, self._find_hosts(), now_ms)
            self._signed_for = signing_inputs
            self._etcd_renew_at_ms = written.renew_at_ms
            if written.roots_changed:
                self._on_etcd_roots()
        if previous is not None and previous != self._credentials:
            logger.info(
                "renewed this coordinator's certificate; it is valid for {:.2f} days",
                self._credentials.days_left(now_ms),
            )
            self._on_change(self._credentials)
        return self._credentials

    def on_applied(self, applied: Applied) -> None:
        """Trigger a certificate renewal check when a certificate authority or an identity record changes."""
        if not applied.kinds.isdisjoint((Kind.AUTHORITY, Kind.IDENTITY)):
            self._changed.set()

    async def renew_until_joined(
        self, holdings: KeyMaterial, refresh: Callable[[KeyMaterial], Awaitable[KeyMaterial]] | None = None
    ) -> None:
        """Renew this coordinator's certificates while it waits to join the cluster. The keys in `holdings` sign the
        certificates. Runs until canceled. This is used before the cluster state is loaded.

        A coordinator may wait to join, or remain a standby learner, for longer than a certificate is valid. `refresh`
        returns the current keys, which change during a rotation.
        """
        while True:
            await self._clock.sleep(CHECK_PERIOD_S)
            try:
                holdings = await refresh(holdings) if refresh else holdings
                self.sign(holdings)
            except (CloudlessError, OSError) as error:
                logger.warning("cannot renew this coordinator's certificates: {}", error)

    async def run(self, find_holdings: Callable[[], KeyMaterial], view: View, committer: Committer) -> None:
        """Renew certificates and keep this coordinator's identity record up to date until canceled.

        The list of cluster keys in the record is accurate when it is written, because `find_holdings` returns a key
        only after it is on disk.
        """
        while True:
            try:
                holdings = find_holdings()
                self.sign(holdings)
                await self._update_identity_record(view, committer, [key.name for key in holdings.keys])
            except (CloudlessError, OSError) as error:
                logger.warning("cannot renew this coordinator's certificates: {}", error)
            self._changed.clear()
            try:
                async with asyncio.timeout(CHECK_PERIOD_S):
                    await self._changed.wait()
            except TimeoutError:
                continue

    async def _update_identity_record(self, view: View, committer: Committer, cluster_keys: Sequence[str]) -> None:
        if not view.authorities:
            return
        now_ms = self._clock.wall_ms()
        change = plan_own_identity(view, self._own_id, self.credentials.key_hash, cluster_keys, now_ms)
        if change is not None:
            logger.info("{}", change.reason)
            await committer.commit(change, timeout_s=RECORD_TIMEOUT_S)
