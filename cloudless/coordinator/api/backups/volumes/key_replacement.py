"""Test a saved recovery key, and start its replacement. A key is never part of a stored request.

A replacement needs the identity on a coordinator's disk. That does not stop a hostile admin, who can download the
cluster's keys.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.state_access import WriteDecision, with_puts
from cloudless.coordinator.backups.volumes.secrets import decrypt_credentials, decrypt_key_ring, encrypt_recovery_key
from cloudless.core.backups.recovery import key_replacement
from cloudless.core.backups.recovery.target_layout import select_states
from cloudless.core.backups.volumes import catalog
from cloudless.core.model import BackupTargetRecord
from cloudless.core.plan import Change
from cloudless.core.state import View
from cloudless.core.text.recovery_keys import explain_malformed_key, normalize_recovery_key
from cloudless.errors import BackupError, Conflict, FieldViolation, InvalidSpec
from cloudless.offline.state_repositories import RecoverySource, find_generations, select_generation
from cloudless.rpc.v1 import volume_backup_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions, WriteOptions

_NEW_FILE_HINT = "pass the name of a new file to --save-key"


class KeyReplacementHandlers:
    def __init__(self, context: HandlerContext) -> None:
        self._access = context.access
        self._issuer = context.issuer

    async def CheckRecoveryKey(self, request: pb.CheckRecoveryKeyRequest, context: Any) -> pb.CheckRecoveryKeyResponse:
        key = _parse_key(request.recovery_key)
        view = await self._access.read_view(ReadOptions(), context)
        generation = key_replacement.get_key_record(view).generation
        ring = decrypt_key_ring(view, self._issuer)
        response = pb.CheckRecoveryKeyResponse(
            header=self._access.header(), is_current=ring.is_current(key), is_replaced=ring.is_replaced(key)
        )
        for target in catalog.list_targets(view):
            result = response.targets.add(name=target.name)
            try:
                result.state_saved_at_ms = await _read_state_time_ms(self._build_source(target, key), generation)
            except BackupError as error:
                result.error = error.message
        return response

    async def GetKeyReplacement(
        self, request: pb.GetKeyReplacementRequest, context: Any
    ) -> pb.GetKeyReplacementResponse:
        view, now_ms = await self._access.read_view(ReadOptions(), context), self._access.clock.wall_ms()
        record = key_replacement.get_key_record(view)
        return pb.GetKeyReplacementResponse(
            header=self._access.header(),
            phase=record.phase,
            pending=key_replacement.list_pending(view, now_ms) if record.phase else (),
            error=record.error,
            upload_bytes=key_replacement.estimate_upload_bytes(view, now_ms),
            credential_changes=key_replacement.describe_credential_changes(view),
            leak_obstacle=key_replacement.find_leak_obstacle(view),
            append_only_targets=key_replacement.list_append_only_targets(view),
        )

    async def ReplaceRecoveryKey(
        self, request: pb.ReplaceRecoveryKeyRequest, context: Any
    ) -> pb.ReplaceRecoveryKeyResponse:
        key = _parse_key(request.recovery_key)
        view = await self._access.read_view(ReadOptions(), context)
        generation_min = catalog.get_generation(view)
        for target in catalog.list_targets(view):
            with suppress(BackupError):  # A broken target must not delay the response to a leak.
                generation_min = await select_generation(self._build_source(target, key), generation_min)

        def decide(view: View) -> WriteDecision:
            return WriteDecision(self._plan_replacement(view, key, generation_min, leaked=request.leaked), {})

        written = await self._access.write(WriteOptions(), b"", decide, context)
        return pb.ReplaceRecoveryKeyResponse(header=self._access.header(written.revision))

    def _plan_replacement(self, view: View, key: str, generation_min: int, *, leaked: bool) -> Change | None:
        record = key_replacement.get_key_record(view)
        ring = decrypt_key_ring(view, self._issuer)
        if ring.is_current(key) and record.phase and (not leaked or key_replacement.has_own_generation(record)):
            return None
        if ring.is_current(key) or ring.is_replaced(key):
            raise Conflict("the recovery key cannot be replaced with a key that it has had before", hint=_NEW_FILE_HINT)
        if leaked and (obstacle := key_replacement.find_leak_obstacle(view)):
            raise Conflict(f"cannot replace the leaked key yet: {obstacle}")
        generation = max(generation_min, record.generation + 1 if leaked else record.generation)
        secret = encrypt_recovery_key(self._issuer, key)
        change = key_replacement.plan_replacement(view, secret, generation, self._access.clock.wall_ms(), proved=False)
        effect = "opens no later backup" if leaked else "stops working once an admin has tested the new key"
        message = f"someone with root access to this coordinator has replaced the recovery key; the old key {effect}"
        return with_puts(change, self._access.event("RecoveryKeyReplaced", "cluster", message))

    def _build_source(self, target: BackupTargetRecord, key: str) -> RecoverySource:
        return RecoverySource(target, decrypt_credentials(self._issuer, target), key)


async def _read_state_time_ms(source: RecoverySource, generation: int) -> int:
    """Find the current repository in the same way as a recovery does."""
    generations = await find_generations(source)
    if generation not in generations:
        raise BackupError("the current cluster state was not found")
    if not generations[generation]:
        raise BackupError("the key does not open the current cluster state")
    if not (states := select_states(await source.open_states(generation).list_snapshots())):
        raise BackupError("the cluster state has not been stored yet")
    return states[0].time_ms


def _parse_key(text: str) -> str:
    if cause := explain_malformed_key(text):
        raise InvalidSpec([FieldViolation("recovery_key", f"is not a recovery key: {cause}")])
    return normalize_recovery_key(text)
