"""Download the images and folders that this node needs if it takes over tasks (`core.volumes.downloads`).

Garbage collection keeps the downloads, because a workload references them. Each download is still checked periodically,
because `docker image prune` removes images that no container uses. Failures are reported as a node condition.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable
from dataclasses import replace
from itertools import count

from loguru import logger

from cloudless.agent.state.registry_logins import RegistryLogins
from cloudless.agent.tasks.images.prefetcher import RETRY_FIRST_S, TEMPORARY_FAILURES_MAX
from cloudless.core.backoff import compute_backoff
from cloudless.core.model import ExecutorKind, ImagePullPolicy, NodeCondition, TaskSpec
from cloudless.core.model.storage.standby_download import STANDBY_DOWNLOAD_FAILED, DownloadReport, StandbyDownload
from cloudless.errors import CloudlessError, PermanentError, TemporaryError
from cloudless.observability.secret_filter import redact_registered
from cloudless.ports import ArtifactProvider, Clock, Executor, StartRequest

CHECK_PERIOD_S = 60.0


class StandbyDownloader:
    """Runs one loop for each download. `check_disk` returns the reason why the disk is too full, or ""."""

    def __init__(
        self,
        executors: Iterable[Executor],
        artifacts: ArtifactProvider,
        logins: RegistryLogins,
        clock: Clock,
        check_disk: Callable[[], Awaitable[str]],
        on_change: Callable[[], None],
    ) -> None:
        self._executors = executors
        self._artifacts = artifacts
        self._logins = logins
        self._clock = clock
        self._check_disk = check_disk
        self._on_change = on_change
        self._request_numbers = count(1)
        self._loops: dict[StandbyDownload, asyncio.Task[None]] = {}
        self._failures: dict[StandbyDownload, NodeCondition] = {}
        self._errors: dict[str, str] = {}
        self._completed: set[StandbyDownload] = set()

    def update(self, downloads: Collection[StandbyDownload]) -> None:
        """Start the listed downloads, and cancel all others."""
        for download in self._loops.keys() - set(downloads):
            self._loops.pop(download).cancel()
            self._completed.discard(download)
            self._clear_failure(download)
            self._on_change()
        for download in downloads:
            if download not in self._loops:
                self._loops[download] = asyncio.create_task(self._run(download), name="standby-download")

    def is_downloading(self) -> bool:
        """Return whether a download has neither completed nor been reported as failed."""
        return bool(self._loops.keys() - self._completed - self._failures.keys())

    def build_report(self) -> DownloadReport:
        completed = sorted(download.key for download in self._completed)
        return DownloadReport(completed=tuple(completed), errors=dict(self._errors))

    def list_conditions(self) -> tuple[NodeCondition, ...]:
        """Return the oldest failure, because a node reports only one condition of each kind."""
        return tuple(self._failures.values())[:1]

    async def _run(self, download: StandbyDownload) -> None:
        next_fetch, failures = download, 0
        while True:
            try:
                await self._fetch(next_fetch)
            except (CloudlessError, OSError) as error:
                failures += 1
                if isinstance(error, PermanentError) or failures >= TEMPORARY_FAILURES_MAX:
                    self._report_failure(download, error)
                await self._clock.sleep(compute_backoff(failures, RETRY_FIRST_S, CHECK_PERIOD_S))
                continue
            if download not in self._completed:
                self._completed.add(download)
                self._clear_failure(download)
                self._on_change()
            failures = 0
            if download.image_pull_policy is ImagePullPolicy.ALWAYS:
                next_fetch = replace(download, image_pull_policy=ImagePullPolicy.IF_NOT_PRESENT)
            await self._clock.sleep(CHECK_PERIOD_S)

    async def _fetch(self, download: StandbyDownload) -> None:
        if shortage := await self._check_disk():
            raise TemporaryError(shortage)
        if download.folder:
            await self._artifacts.ensure(download.namespace, download.digest, lambda message: None)
        else:
            await self._get_docker().prepare(self._build_request(download))

    def _get_docker(self) -> Executor:
        for executor in self._executors:
            if executor.name == ExecutorKind.DOCKER.value:
                return executor
        raise TemporaryError("Docker is not available")

    def _build_request(self, download: StandbyDownload) -> StartRequest:
        return StartRequest(
            task_id=f"{next(self._request_numbers)}.standby",
            attempt=1,
            spec=TaskSpec(
                executor=ExecutorKind.DOCKER,
                image=download.image,
                image_digest=download.digest,
                image_pull_policy=download.image_pull_policy,
            ),
            labels={"namespace": download.namespace},
            login=self._logins.find_for_image(download.namespace, download.image),
        )

    def _report_failure(self, download: StandbyDownload, error: Exception) -> None:
        cause = redact_registered(str(error))
        message = (
            f"cannot download {download.subject} for a standby or a move in namespace {download.namespace}: {cause}"
        )
        existing = self._failures.get(download)
        # Temporary errors often contain changing port numbers, and each new message is a write to etcd.
        if existing is not None and (existing.message == message or not isinstance(error, PermanentError)):
            return
        logger.warning("{}", message)
        self._completed.discard(download)
        self._errors[download.key] = cause or type(error).__name__
        self._failures[download] = NodeCondition(
            kind=STANDBY_DOWNLOAD_FAILED,
            message=message,
            fix="Fix the error, or the service cannot move or fail over to this node. The node retries every minute.",
            since_ms=existing.since_ms if existing is not None else self._clock.wall_ms(),
            warning=True,
        )
        self._on_change()

    def _clear_failure(self, download: StandbyDownload) -> None:
        self._failures.pop(download, None)
        self._errors.pop(download.key, None)
