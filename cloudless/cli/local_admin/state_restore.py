"""Restore the cluster state from a backup target into the data directory of a new coordinator on this host."""

from __future__ import annotations

import asyncio
import json
import time
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path

import click

from cloudless.core.backups.recovery.outcomes import format_time
from cloudless.core.backups.recovery.state_rewrite import StateRewrite
from cloudless.core.backups.volumes.targets import TargetCredentials
from cloudless.core.model import BackupTargetRecord
from cloudless.errors import UserError
from cloudless.etcd.binary_lookup import EtcdBinary
from cloudless.offline.backup_restore import RestoreTarget, restore_backup
from cloudless.offline.state_repositories import RecoverySource
from cloudless.offline.target_restore import DownloadedState, detach_state, download_newest_state


@dataclass(frozen=True, slots=True)
class StateRestoreRequest:
    """The request that `node add --restore` sends to the first host's standard input, because it contains secrets."""

    source: RecoverySource
    node_ids: tuple[str, ...]
    drill: bool = False

    def encode(self) -> str:
        document = asdict(self.source)
        target = {name: value for name, value in document["target"].items() if isinstance(value, str)}
        return json.dumps({**document, "target": target, "node_ids": self.node_ids, "drill": self.drill})

    @classmethod
    def decode(cls, text: str) -> StateRestoreRequest:
        try:
            document = json.loads(text)
            target, credentials = BackupTargetRecord(**document["target"]), TargetCredentials(**document["credentials"])
            source = RecoverySource(
                target, credentials, document["recovery_key"], document["at_ms"], document["state_id"]
            )
            return cls(source, tuple(document["node_ids"]), bool(document.get("drill")))
        except (ValueError, KeyError, TypeError) as error:
            raise UserError("the restore request is malformed", hint="use `cloudless node add --restore`") from error


def fetch_state(source: RecoverySource, directory: Path) -> DownloadedState:
    click.echo(f"reading the cluster state from {source.target.url}", err=True)
    state = asyncio.run(download_newest_state(source, directory, time.time_ns() // 1_000_000, _warn))
    click.echo(f"the cluster state saved at {format_time(state.manifest.created_at_ms)} is intact", err=True)
    return state


def _warn(text: str) -> None:
    click.echo(f"warning: {text}", err=True)


def restore_state(
    state: DownloadedState, node_ids: tuple[str, ...], target: RestoreTarget, binary: EtcdBinary, *, drill: bool = False
) -> None:
    rewrite = StateRewrite(
        target=state.target_name,
        saved_at_ms=state.manifest.created_at_ms,
        node_ids=node_ids,
        free_ports=state.free_ports,
        drill=drill,
    )
    target = replace(target, new_authorities=drill)
    asyncio.run(restore_backup(state.path, None, target, binary, detach=partial(detach_state, rewrite)))
