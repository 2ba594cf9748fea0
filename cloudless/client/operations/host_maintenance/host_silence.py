"""Suppress the notifications about the expected effects of a maintenance command."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from cloudless.client.operations.monitoring.silences import silence_problem, unsilence_problem
from cloudless.client.progress import warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.monitoring.problem_groups.host_maintenance import MAINTENANCE_PREFIX
from cloudless.errors import CloudlessError, NotFound

DURATION_S = 900


class HostSilence:
    """Silences the services of a host until the block succeeds or fails, but at most for `DURATION_S`.

    After an interruption, the silence is left to expire, because the host may still be rebooting.
    """

    def __init__(self, client: Client, service_names: Iterable[str], reason: str) -> None:
        self._client = client
        self._ids = sorted({MAINTENANCE_PREFIX + name for name in service_names})
        self._reason = reason

    def __enter__(self) -> HostSilence:
        self.renew()
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        if error_type is KeyboardInterrupt:
            return
        for problem_id in self._ids:
            with suppress(CloudlessError):  # The silence expires anyway.
                unsilence_problem(self._client, problem_id)

    def renew(self, *, quiet: bool = False) -> None:
        """Use `quiet` while the cluster may be unavailable."""
        for problem_id in self._ids:
            try:
                with suppress(NotFound):  # The coordinator is not running.
                    silence_problem(self._client, problem_id, DURATION_S, self._reason)
            except CloudlessError as error:
                if not quiet:
                    warn(f"this maintenance may send notifications: {error.message}")
