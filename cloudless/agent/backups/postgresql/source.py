"""Prepare the servers on this node for streaming, and record which node may connect to each."""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from cloudless.agent.backups.dump_command import select_task
from cloudless.agent.backups.presets import build_script_command
from cloudless.agent.backups.task_scripts import run_script
from cloudless.agent.state.volumes import VolumeStore
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.backups.wal.segments import SEGMENT_NAME
from cloudless.core.volumes.mounts import list_mounts
from cloudless.errors import BackupError, Denied
from cloudless.rpc.v1 import agent_wal_pb2 as pb

_NUMBERS = ("time_ms", "position", "received_position", "segment_bytes")
_TEXTS = ("history", "oldest_segment", "current_segment")


@dataclass(slots=True)
class SourceGrant:
    receiver_node_id: str
    secret: str = field(default_factory=secrets.token_hex, repr=False)
    task_id: str = ""
    port: str = ""


class WalSources:
    def __init__(self, volumes: VolumeStore, runner: TaskRunner) -> None:
        self._volumes = volumes
        self._runner = runner
        self._grants: dict[str, SourceGrant] = {}

    def has_receiver(self, node_id: str) -> bool:
        return any(grant.receiver_node_id == node_id for grant in self._grants.values())

    def get_grant(self, volume_id: str, secret: str) -> SourceGrant:
        grant = self._grants.get(volume_id)
        if grant is None or not secrets.compare_digest(grant.secret.encode(), secret.encode()):
            raise Denied("the receiver's access to the database has ended")
        return grant

    async def configure(self, request: pb.ConfigureWalSourceRequest) -> pb.WalSource:
        grant = self._grants.get(request.volume_id)
        if grant is None or grant.receiver_node_id != request.receiver_node_id:
            grant = self._grants[request.volume_id] = SourceGrant(request.receiver_node_id)
        volume = self._volumes.get(request.volume_id)
        target = select_task(self._runner, volume, request.workload, "configure PostgreSQL")
        paths = (mount.mount_path for mount in list_mounts(target.request.spec, volume.name))
        mode = "add" if request.receiver_node_id else "remove"
        command = build_script_command(["postgresql_login", "postgresql_wal_source"], mode, request.stream_id, *paths)
        values = await run_script(target, command, "configuration of PostgreSQL", grant.secret)
        if mode == "remove" or "obstacle" in values:
            self._grants.pop(request.volume_id, None)
            return pb.WalSource(obstacle=values.get("obstacle", ""))
        grant.task_id, grant.port = target.request.task_id, values.get("port", "")
        return _parse_source(values, grant.secret)


def _parse_source(values: Mapping[str, str], secret: str) -> pb.WalSource:
    with suppress(KeyError, ValueError):
        fields: dict[str, Any] = {name: int(values[name]) for name in _NUMBERS}
        fields |= {name: values[name][:64] for name in _TEXTS}
        source = pb.WalSource(secret=secret, **fields)
        is_valid = 2**20 <= source.segment_bytes <= 2**30 and 0 < source.time_ms < 10**14
        if is_valid and SEGMENT_NAME.fullmatch(source.current_segment):
            return source
    raise BackupError("PostgreSQL did not report the position of its write-ahead log")
