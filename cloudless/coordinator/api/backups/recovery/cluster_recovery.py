"""Restore the artifacts and volumes of a recovered cluster, and then start its workloads.

Each step derives its remaining work from the cluster state, so any coordinator can repeat the recovery at any point.
An object that cannot be restored is reported and blocks only the tasks that need it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from functools import partial

from cloudless.coordinator.api.backups.recovery.artifact_recovery import ArtifactRecovery
from cloudless.coordinator.api.backups.recovery.project_recovery import list_later_changes, match_releases_to_data
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.state_access import WriteDecision
from cloudless.coordinator.backups.volumes.secrets import decrypt_credentials, encrypt_recovery_key, with_credentials
from cloudless.coordinator.backups.volumes.target_probe import PROBE_PATH
from cloudless.core import keys
from cloudless.core.backups.recovery import outcomes, volume_sources
from cloudless.core.backups.recovery.key_replacement import plan_replacement
from cloudless.core.backups.recovery.state_selection import REVOKED_CREDENTIALS_WARNING
from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.base_backups import list_streams
from cloudless.core.backups.volumes.checks import configure_checks
from cloudless.core.backups.volumes.snapshot_list import MISSING, merge_listing
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.backups.volumes.suspicious_backups import mark_unrequested
from cloudless.core.backups.volumes.targets import TargetCredentials, has_same_address
from cloudless.core.backups.volumes.transitions import drop_snapshots
from cloudless.core.backups.wal.adoption import adopt_batches
from cloudless.core.backups.wal.streams import to_wal_repository
from cloudless.core.model import BackupRepository, BackupTargetRecord, ClusterRecord, VolumeRecord
from cloudless.core.monitoring.problems.catalog import join_names
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state import View
from cloudless.core.state.cluster_view import record_unchanged
from cloudless.core.text.qualified_names import qualified
from cloudless.core.text.recovery_keys import explain_malformed_key
from cloudless.errors import BackupError, Conflict, CorruptBackup, RepositoryMissing, TargetUnreachable, WrongKey
from cloudless.offline.state_repositories import RecoverySource, find_generations, select_generation
from cloudless.rpc.v1 import recovery_pb2 as pb
from cloudless.rpc.v1.common_pb2 import WriteOptions

POLL_PERIOD_S = 0.5
START_TIMEOUT_S = 300.0
"""How long the recovery waits after the last task that was starting without a failure."""
START_WAIT_MAX_S = 3600.0


class ClusterRecovery:
    """One attempt to complete a recovery. `progress` describes the current step. `at_ms` excludes later backups."""

    def __init__(self, context: HandlerContext, at_ms: int = 0) -> None:
        self._at_ms = at_ms
        self.progress = "checking the backup target"
        self._context = context
        self._access = context.access
        self._repositories = context.backup_repositories
        self._warnings: list[str] = []

    async def run(self, source: RecoverySource) -> pb.RecoveryReport:
        await self._adopt_key(source)
        target = await self._update_target(source.target, source.credentials)
        artifact_errors = await self._restore_artifacts(target)
        volume_errors = await self._restore_volumes()
        if self._cluster.recovering:
            self._warnings += await match_releases_to_data(self._access)
        await self._start_workloads()
        view = self._access.view
        results = (
            *outcomes.list_artifact_outcomes(view, artifact_errors),
            *outcomes.list_volume_outcomes(view, volume_errors),
            *outcomes.list_workload_outcomes(view, self._access.clock.wall_ms()),
        )
        self._warnings += volume_sources.list_backup_warnings(view, catalog.list_volumes_with_data(view))
        self._warnings += outcomes.list_pre_deploy_warnings(view)
        self._warnings += list_later_changes(view)
        self._warnings += outcomes.list_host_path_warnings(view)
        if self._at_ms:
            self._warnings.append(REVOKED_CREDENTIALS_WARNING)
        return pb.RecoveryReport(
            state_saved_at_ms=self._cluster.restored_state_at_ms,
            objects=[pb.RecoveredObject(**asdict(outcome)) for outcome in results],
            warnings=self._warnings,
            automation_paused=self._cluster.automation_paused,
            drill=self._cluster.drill,
        )

    @property
    def _cluster(self) -> ClusterRecord:
        cluster = self._access.view.cluster
        if cluster is None or not cluster.restored_from:
            raise Conflict(
                "this cluster was not restored from a backup target",
                hint="use `cloudless backup restore` to restore a volume in an existing cluster",
            )
        return cluster

    async def _adopt_key(self, source: RecoverySource) -> None:
        """Continue with the caller's key if the state predates it. The state's own key may no longer open anything."""
        key, view = source.recovery_key, self._access.view
        if not self._cluster.recovering or explain_malformed_key(key) or self._has_key(key):
            return
        if not any((await find_generations(source)).values()):
            raise WrongKey(f"the key does not open the backups in {source.target.url}")
        generation = await select_generation(source, catalog.get_generation(view))

        def plan(view: View) -> Change | None:
            secret, now_ms = encrypt_recovery_key(self._context.issuer, key), self._access.clock.wall_ms()
            return None if self._has_key(key) else plan_replacement(view, secret, generation, now_ms, proved=True)

        await self._write(plan)

    def _has_key(self, key: str) -> bool:
        ring = self._repositories.decrypt_keys()
        return ring.is_current(key) or ring.is_replaced(key)

    async def _update_target(self, source: BackupTargetRecord, credentials: TargetCredentials) -> BackupTargetRecord:
        """Return the target, with the caller's settings if the stored settings are outdated.

        Working credentials are kept, because the caller's credentials may be temporary or have more permissions.
        """
        stored, issuer = catalog.get_target(self._access.view, self._cluster.restored_from), self._context.issuer
        is_same_location = has_same_address(stored, source)
        if not self._cluster.automation_paused or (is_same_location and await self._is_readable(stored)):
            return stored
        keeps_pruning = is_same_location and stored.has_pruning_credentials
        pruning = decrypt_credentials(issuer, stored, pruning=True) if keeps_pruning else None
        append_only = is_same_location and stored.append_only
        named = replace(source, name=stored.name, created_at_ms=stored.created_at_ms, append_only=append_only)
        named = replace(named, check_parts=stored.check_parts, verify_interval_s=stored.verify_interval_s)
        named = configure_checks(self._access.view, named, 0)
        target, key = with_credentials(issuer, named, credentials, pruning), keys.backup_target(stored.name)
        await self._require_states(target)
        change = Change(puts=(PutRecord(key, target),), reason=f"update backup target {target.name} for the recovery")
        await self._write(lambda view: replace(change, preconditions=(record_unchanged(view, key),)))
        self._warnings.append(f"backup target {target.name} now uses {target.url} with the credentials of this command")
        if stored.append_only and not append_only:
            self._warnings.append(
                f"backup target {target.name} is no longer declared as append-only; after `cloudless cluster resume`, "
                "set its permanent credentials and options with `cloudless backup target add`"
            )
        return target

    async def _is_readable(self, target: BackupTargetRecord) -> bool:
        with suppress(BackupError):
            await self._require_states(target)
            return True
        return False

    async def _require_states(self, target: BackupTargetRecord) -> None:
        for generation in catalog.list_generations(self._access.view):
            with suppress(WrongKey, CorruptBackup):
                if await self._repositories.open_states(target, generation).exists():
                    return
        raise RepositoryMissing(f"{target.url} contains no state of this cluster")

    async def _restore_artifacts(self, target: BackupTargetRecord) -> outcomes.Errors:
        recovery = ArtifactRecovery(
            self._access,
            self._context.artifact_transfers,
            partial(self._repositories.open_artifacts, target),
            self._context.settings.data_dir / "backups" / ".recovery",
            self._report,
        )
        await recovery.run()
        return recovery.errors

    async def _restore_volumes(self) -> outcomes.Errors:
        """List all repositories first, because volumes that were captured together must get matching backups."""
        view, errors, listed = self._access.view, {}, []
        for volume in filter(volume_sources.needs_restore, volume_sources.list_recovery_volumes(view)):
            self._report(f"finding the newest backup of volume {qualified(volume.namespace, volume.name)}")
            try:
                listed.append((volume, await self._list_repositories(volume)))
            except (BackupError, Conflict) as error:
                errors[volume.namespace, volume.name] = str(error)
        for volume, unreadable_ids in listed:
            try:
                await self._request_restore(volume, unreadable_ids)
            except Conflict as error:
                errors[volume.namespace, volume.name] = str(error)
        while progress := outcomes.describe_active_restores(view):
            await self._wait(progress)
        return errors

    async def _list_repositories(self, volume: VolumeRecord) -> set[str]:
        """Record the volume's backups that are newer than the state, and return the IDs of unreadable repositories."""
        view = self._access.view
        errors: dict[str, BackupError] = {}
        sources = volume_sources.list_recovery_repositories(view, volume)
        generation = max((record.generation for record in sources if record.snapshots), default=0)
        for record in sources:
            try:
                await self._refresh_snapshots(record)
            except BackupError as error:
                if record.target == self._cluster.restored_from and record.generation >= generation:
                    raise
                errors[record.id] = error
                self._warnings.append(
                    f"the backups of volume {qualified(volume.namespace, volume.name)} in target {record.target} "
                    f"were ignored and may be newer: {error.message}"
                )
        repositories = volume_sources.list_recovery_repositories(view, volume)
        candidates = [record.id for record in repositories if catalog.list_restorable(view, record)]
        if errors and all(candidate in errors for candidate in candidates):
            raise next(iter(errors.values()))  # "no backup" would advise the user to start with an empty volume
        return set(errors)

    async def _request_restore(self, volume: VolumeRecord, unreadable_ids: set[str]) -> None:
        order_id, now_ms = self._access.ids.new(), self._access.clock.wall_ms()
        await self._write(
            lambda view: volume_sources.plan_volume_recovery(
                view, volume.namespace, volume.name, order_id, now_ms, excluded_ids=unreadable_ids, at_ms=self._at_ms
            )
        )

    async def _refresh_snapshots(self, record: BackupRepository) -> None:
        listed: Sequence[ResticSnapshot] = ()
        try:
            async with self._repositories.open(record) as repository:
                listed = await repository.list_snapshots(snapshot.id for snapshot in record.snapshots)
        except RepositoryMissing:
            await self._require_other_target(record)
        await self._write(partial(self._plan_listing, record, listed))
        if list_streams(record):
            await self._refresh_wal(record)

    async def _require_other_target(self, record: BackupRepository) -> None:
        """The state may predate a move of another target, so its empty location does not mean that backups are lost."""
        target = catalog.find_target(self._access.view, record.target)
        if target is None or target.name == self._cluster.restored_from or not record.snapshots:
            return
        if not await self._repositories.open_path(target, PROBE_PATH, generation=0).exists():
            raise TargetUnreachable(
                f"backup target {target.name} was not found in {target.url}, so it may have moved or be unmounted",
                hint="if it has moved, run `cloudless cluster resume` and "
                f"`cloudless backup target move {target.name} URL --force`; then repeat the recovery command",
            )

    async def _refresh_wal(self, record: BackupRepository) -> None:
        def plan(view: View) -> Change:
            current = catalog.find_repository(view, record.namespace, record.id) or record
            reason = f"list the write-ahead log of volume {record.volume}"
            return catalog.plan_repository_update(view, [adopt_batches(current, listed)], reason)

        try:
            async with self._repositories.open(to_wal_repository(record)) as repository:
                listed = await repository.list_snapshots()
        except RepositoryMissing:
            return
        except BackupError as error:
            command = f"cloudless backup restore {qualified(record.namespace, record.volume)} --id ID"
            error.hint = f"repeat the recovery, or give up the commits since the last backup with `{command}`"
            raise
        await self._write(plan)

    def _plan_listing(self, record: BackupRepository, listed: Sequence[ResticSnapshot], view: View) -> Change | None:
        if (current := catalog.find_repository(view, record.namespace, record.id)) is None:
            return None
        now_ms = self._access.clock.wall_ms()
        updated = replace(current, snapshots=merge_listing(current.snapshots, listed, now_ms, self._at_ms))
        updated = mark_unrequested(view, current, updated, self._repositories.decrypt_keys(), now_ms)
        if self._at_ms and listed:  # Backups that the state lists have expired since, which is not damage.
            updated = drop_snapshots(updated, {other.id for other in updated.snapshots if other.damage == MISSING})
        return catalog.plan_repository_update(view, [updated], f"list the backups of volume {record.volume}")

    async def _start_workloads(self) -> None:
        await self._write(self._plan_start)
        clock = self._access.clock
        deadline_s = clock.monotonic_s() + START_TIMEOUT_S
        latest_s = clock.monotonic_s() + START_WAIT_MAX_S
        while clock.monotonic_s() < min(deadline_s, latest_s):
            if outcomes.is_making_progress(self._access.view):
                deadline_s = clock.monotonic_s() + START_TIMEOUT_S
            if not (starting := outcomes.list_starting_workloads(self._access.view, clock.wall_ms())):
                return
            await self._wait(f"waiting for services to become ready: {join_names(starting)}")

    def _plan_start(self, view: View) -> Change | None:
        if not self._cluster.recovering:
            return None
        message = f"the cluster was restored from backup target {self._cluster.restored_from}; starting its services"
        return Change(
            puts=(
                PutRecord(keys.CLUSTER, replace(self._cluster, recovering=False)),
                self._access.event("ClusterRestored", "cluster", message),
            ),
            preconditions=(Precondition(keys.CLUSTER, self._access.replica.machine.mod_revision(keys.CLUSTER)),),
            reason=message,
        )

    def _report(self, progress: str) -> None:
        self.progress = progress

    async def _wait(self, progress: str) -> None:
        """Pause until the next check. Raises Unavailable if this coordinator has lost contact with the majority."""
        self._report(progress)
        await self._access.clock.sleep(POLL_PERIOD_S)
        await self._access.replica.linearize(timeout_s=10.0)

    async def _write(self, plan: Callable[[View], Change | None]) -> None:
        await self._access.write(WriteOptions(), b"", lambda view: WriteDecision(plan(view), {}), None)
