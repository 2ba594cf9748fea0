"""Convert what-if reports to and from protobuf messages. Unlike stored records, reports drop unknown fields."""

from __future__ import annotations

from dataclasses import asdict
from typing import Any

from google.protobuf.message import Message

from cloudless.core.monitoring.loss_report import LossReport, NameOutcome, QuorumOutcome, TaskOutcome, VolumeOutcome
from cloudless.rpc.v1 import what_if_pb2 as pb


def encode_report(report: LossReport) -> pb.LossReport:
    return pb.LossReport(**asdict(report))


def decode_report(message: pb.LossReport) -> LossReport:
    return LossReport(
        node_ids=tuple(message.node_ids),
        coordinator_ids=tuple(message.coordinator_ids),
        quorum=QuorumOutcome(**_read_fields(message.quorum)),
        tasks=tuple(TaskOutcome(**_read_fields(task)) for task in message.tasks),
        volumes=tuple(VolumeOutcome(**_read_fields(volume)) for volume in message.volumes),
        unavailable_workloads=tuple(message.unavailable_workloads),
        names=tuple(NameOutcome(**_read_fields(name)) for name in message.names),
    )


def _read_fields(message: Message) -> dict[str, Any]:
    return {field.name: value for field, value in message.ListFields()}
