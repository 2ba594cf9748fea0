"""Describe the guarantees of protected volumes, the state of their standbys, and the effects of a failover."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime

from cloudless.cli.options.client_options import Options
from cloudless.cli.output.formats import show_done, show_plain
from cloudless.cli.output.object_views import describe_standby, format_expiry, now_ms, qualified
from cloudless.cli.output.serialization import to_plain
from cloudless.core.text.durations import format_age
from cloudless.core.text.folder_names import describe_volume_name, replace_folder_names
from cloudless.rpc.v1.objects_pb2 import FAILOVER_MODE_AUTO, SWITCH_PHASE_COMPLETED, SwitchKind, SwitchPhase
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from cloudless.rpc.v1.volume_protection_pb2 import FailOverVolumeResponse, ProtectVolumeResponse


def show_outcome(
    options: Options,
    response: ProtectVolumeResponse | FailOverVolumeResponse,
    volumes: Sequence[PersistentVolume],
    outcome: str,
) -> None:
    """Print one line for each volume, or the response with the latest state of the volumes as JSON or YAML."""
    if options.output in ("json", "yaml"):
        return show_plain(options, to_plain(response) | {"volumes": [to_plain(volume) for volume in volumes]})
    for volume in volumes:
        show_done(options, "volume", qualified(volume.namespace, volume.name), outcome)


def describe_guarantees(response: ProtectVolumeResponse, full_name: str) -> Iterator[tuple[str, str]]:
    """Yield labeled statements of what the protection guarantees and what it costs."""
    settings, node = response.settings, response.standby_node_id
    location = f"On node {node}" if node else "No node has been chosen yet"
    yield "Standby", f"{location}; updated every {settings.interval_s:g} s. A standby does not replace backups."
    usual_loss = f"A power cut usually loses up to {settings.interval_s:g} s of writes, plus the time of one transfer."
    write_cost = "Peak write throughput can drop to half or less, because the data is stored on Btrfs."
    if settings.failover == FAILOVER_MODE_AUTO:
        worst_loss = (
            f"The worst case is {response.max_loss_s:g} s: the standby is {settings.max_lag_s:g} s behind, and an "
            "isolated container writes until it is stopped."
        )
        fence_cost = (
            "The containers stop if their node cannot reach a majority of the coordinators for "
            f"{settings.stop_after_s:g} s.\nThey have {settings.stop_grace_s:g} s to exit, and they restart "
            "automatically when contact returns."
        )
        yield "Failover", f"Automatic, if the standby is at most {settings.max_lag_s:g} s behind when the node fails."
        yield "Downtime", f"About {response.downtime_s:g} s, plus the time that the application needs to start."
        yield "Data loss", f"{usual_loss}\n{worst_loss}"
        yield "Price", f"{fence_cost}\n{write_cost}"
    else:
        yield "Failover", "Manual. To let the cluster fail over by itself, add --failover auto."
        yield "Downtime", f"Until you run `cloudless volume failover {shlex.quote(describe_volume_name(full_name))}`."
        yield "Data loss", f"{usual_loss}\nThe worst case has no limit, because an isolated container keeps writing."
        yield "Price", write_cost
    if task_ids := ", ".join(response.restarted_task_ids):
        yield "Restart", f"These containers restart once while the data moves to Btrfs: {task_ids}"


def describe_loss(failover: FailOverVolumeResponse) -> Iterator[str]:
    """Yield the sentences that state how much data a failover may lose."""
    captured_ms, source = failover.captured_at_ms, failover.from_node_id
    yield f"The standby on node {failover.to_node_id} has the data as of {_format_time(captured_ms)}."
    if failover.offline_since_ms > captured_ms:
        yield f"Node {source} was marked as offline {format_age(captured_ms, failover.offline_since_ms)} after that."
    yield f"The volume loses all later writes. If node {source} returns, its data is kept as a copy."
    yield from (f"warning: {warning}" for warning in failover.warnings)


def describe_protection(volume: PersistentVolume) -> Iterator[tuple[str, str]]:
    """Yield the details that `volume get` shows below the table."""
    settings, switch = volume.protection, volume.switch
    if volume.HasField("protection"):
        fence = (
            f"isolated containers stop after {settings.stop_after_s:g} s and have {settings.stop_grace_s:g} s to exit"
        )
        yield "Standby", describe_standby(volume)
        yield "Reason", replace_folder_names(volume.standby.message)
        yield "Interval", f"{settings.interval_s:g} s"
        yield "Lag limit", f"{settings.max_lag_s:g} s"
        yield "Failover", f"auto; {fence}" if settings.failover == FAILOVER_MODE_AUTO else "manual"
        yield (
            "Together with",
            ", ".join(describe_volume_name(name) for name in volume.standby.group if name != volume.name),
        )
    if switch.order and switch.phase != SWITCH_PHASE_COMPLETED:
        names = (SwitchKind.Name(switch.kind), SwitchPhase.Name(switch.phase))
        kind, phase = (name.rpartition("_")[2].lower() for name in names)
        yield "Last operation", f"{kind} ({phase})" + (f": {switch.message}" if switch.message else "")
    for failover in volume.failovers:
        route = f"from node {failover.from_node_id} to node {failover.to_node_id}"
        loss = f"writes after {_format_time(failover.captured_at_ms)} were left in copy {failover.displaced_id}"
        yield "Failed over", f"{route} at {_format_time(failover.completed_at_ms)}\n{loss}"


def describe_copy(volume: PersistentVolume, copy: PersistentVolume) -> tuple[str, str]:
    text = f"{copy.id} on node {copy.node_id}, created at {_format_time(copy.created_at_ms)}"
    other = volume.other_version
    if copy.id == other.directory_id:
        text += f"\nhas the data of PostgreSQL {other.major}, to which a rollback returns"
    elif copy.id in other.directory_majors:
        text += f"\nhas the data of PostgreSQL {other.directory_majors[copy.id]}"
    if copy.id == volume.restore.displaced_id:
        text += "\nwas in use until the last restore or undo"
    if copy.snapshot_number:
        text += f"\nwas replaced by a rollback with data, and is snapshot {copy.snapshot_number}"
    if copy.expires_at_ms:
        text += f"\nexpires {format_expiry(copy)}"
    return "Copy", text


def _format_time(at_ms: int) -> str:
    return f"{datetime.fromtimestamp(at_ms / 1000, UTC):%Y-%m-%d %H:%M:%S} UTC ({format_age(at_ms, now_ms())} ago)"
