"""Describe the progress of a volume move. This module loads no protobuf code, because every table view imports it."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cloudless.rpc.v1.volume_pb2 import PersistentVolume


def describe_move(volume: PersistentVolume) -> str:
    """Describe the progress or failure of a volume's most recent move."""
    move = volume.move
    if not volume.HasField("move") or move.fault:
        return f"failed: {move.fault}" if move.fault else "-"
    if move.awaits_downloads:
        return f"downloading images to {move.node_id}"
    if move.incremental and (move.final_snapshot_id or not move.copied_bytes or not move.size_bytes):
        return f"{'switching' if move.final_snapshot_id else 'copying'} to {move.node_id}"
    return f"{100 * move.copied_bytes // max(1, move.size_bytes)}% to {move.node_id}"
