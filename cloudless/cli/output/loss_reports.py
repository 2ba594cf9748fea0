"""Print the results of `cluster what-if` and `node drain --dry-run`."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import click

from cloudless.cli.options.client_options import Options
from cloudless.cli.output.formats import show_done, show_fields, show_plain, show_table
from cloudless.cli.output.serialization import to_plain
from cloudless.core.monitoring.loss_report import (
    MOVES,
    NOT_CHECKED,
    STANDBY_LOST,
    STRANDED,
    LossReport,
    QuorumOutcome,
    TaskOutcome,
    VolumeOutcome,
    describe_damage,
    format_names,
)
from cloudless.core.text.folder_names import describe_volume_name
from cloudless.core.text.qualified_names import qualified
from cloudless.core.unit_formatting import duration
from cloudless.rpc.loss_reports import encode_report
from cloudless.rpc.v1 import what_if_pb2 as pb


def show_report(options: Options, report: LossReport) -> None:
    if options.output in ("json", "yaml"):
        show_plain(options, _to_document(report))
        return
    fields = {
        "lost nodes": ", ".join(report.node_ids),
        "lost coordinators": ", ".join(report.coordinator_ids),
        "quorum": _describe_quorum(report.quorum),
        "result": _describe_result(report),
    }
    show_fields(options, fields.items())
    if report.tasks:
        click.echo()
        show_table(options, ("NAME", "OUTCOME", "FROM", "TO", "NOTE"), [_build_task_row(t) for t in report.tasks])
    if report.volumes:
        click.echo()
        rows = [_build_volume_row(volume) for volume in report.volumes]
        show_table(options, ("VOLUME", "OUTCOME", "TO", "DATA LOST", "NOTE"), rows)
    if report.names:
        click.echo()
        show_table(options, ("HOST NAME", "OUTCOME", "NOTE"), [(n.host, n.outcome, n.reason) for n in report.names])


def show_summaries(options: Options, reports: Sequence[LossReport]) -> None:
    if options.output in ("json", "yaml"):
        show_plain(options, [_to_document(report) for report in reports])
    elif reports:
        show_table(options, ("NODE", "MOVED", "STRANDED", "RESULT"), [_build_summary_row(r) for r in reports])
    else:
        click.echo("the cluster has no reachable nodes", err=True)


def show_drain(options: Options, node_id: str, drain: pb.PredictDrainResponse) -> None:
    if options.output in ("json", "yaml"):
        show_plain(options, {key: value for key, value in to_plain(drain).items() if key != "header"})
        return
    is_blocked = any(task.outcome == "stays" for task in drain.tasks)
    show_done(options, "node", node_id, "would keep services that cannot move" if is_blocked else "would be drained")
    if options.output == "name":
        return
    if drain.tasks:
        click.echo()
        show_table(options, ("NAME", "OUTCOME", "FROM", "TO", "NOTE"), [_build_task_row(t) for t in drain.tasks])
    if drain.volumes:
        click.echo()
        rows = [
            (describe_volume_name(qualified(v.namespace, v.name)), v.outcome, v.to_node_id or "-", v.reason)
            for v in drain.volumes
        ]
        show_table(options, ("VOLUME", "OUTCOME", "TO", "NOTE"), rows)
    for warning in (
        *(f"{name} would have no running replica" for name in drain.unavailable_workloads),
        *(f"{name} would be unavailable while it moves" for name in drain.interrupted_workloads),
        *drain.data_warnings,
    ):
        click.echo(f"warning: {warning}", err=True)


def _to_document(report: LossReport) -> Any:
    return to_plain(encode_report(report))


def _describe_quorum(quorum: QuorumOutcome) -> str:
    state = "survives" if quorum.survives else "lost"
    return f"{state} ({quorum.remaining} of {quorum.voters} voters left, {quorum.required} required)"


def _describe_result(report: LossReport) -> str:
    unchecked = format_names(report, NOT_CHECKED)
    return _describe_effects(report) + (f"; the address of {unchecked} was not checked" if unchecked else "")


def _describe_effects(report: LossReport) -> str:
    if damage := describe_damage(report):
        return damage
    if any(task.outcome == STRANDED for task in report.tasks):
        return "some services continue with fewer replicas"
    return "all services recover automatically" if report.tasks else "no service is affected"


def _build_summary_row(report: LossReport) -> tuple[str, ...]:
    outcomes = [task.outcome for task in report.tasks]
    return (
        ",".join(report.node_ids),
        str(outcomes.count(MOVES)),
        str(outcomes.count(STRANDED)),
        _describe_result(report),
    )


def _build_task_row(task: TaskOutcome | pb.TaskOutcome) -> tuple[str, ...]:
    name = qualified(task.namespace, task.task_id)
    return name, task.outcome, task.from_node_id, task.to_node_id or "-", task.reason


def _build_volume_row(volume: VolumeOutcome) -> tuple[str, ...]:
    name = describe_volume_name(qualified(volume.namespace, volume.name))
    return name, volume.outcome, volume.to_node_id or "-", _describe_data_loss(volume), volume.reason


def _describe_data_loss(volume: VolumeOutcome) -> str:
    if volume.outcome == STANDBY_LOST:
        return "none"
    return "all" if volume.loss_s is None else f"last {duration(volume.loss_s)}"
