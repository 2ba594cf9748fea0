"""The `workload plan` command, which shows the effect of applying a manifest."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

import click

from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.manifests import manifest_options
from cloudless.cli.output.planned_fields import ACTIONS, format_change, list_field_changes

if TYPE_CHECKING:
    from cloudless.client.operations.manifests.files import Manifests
    from cloudless.rpc.v1.workload_pb2 import PlannedTask, PlannedWorkload, SlotDiagnosis

EXIT_HAS_CHANGES = 1
"""Exit code for a plan with changes. As in Nomad, codes of 2 and above indicate errors."""
_SHOWN_MAX = 20


@click.command("plan", cls=Command)
@manifest_options
def plan(manifests: Manifests) -> None:
    """Preview the effect of applying manifests.

    The output shows the changes, the nodes on which tasks would run, and which tasks would be pending and why. Nothing
    is written. Only the first step is shown: a rolling update continues from there, and the scheduler may later choose
    other, equally suitable nodes. Exits with 0 if there are no changes and with 1 if there are changes.
    """
    from cloudless.cli.interaction.risks import review_risks
    from cloudless.client.operations.workloads.apply import plan_workloads

    options = current()
    with options.client() as client:
        planned = plan_workloads(
            client,
            manifests,
            options.namespace,
            options.namespace_source,
            read=options.read(),
            review=partial(review_risks, client, (), dry_run=True),
        )
    if show_plans(planned, _format_plans(planned)):
        raise SystemExit(EXIT_HAS_CHANGES)


def show_plans(
    planned: Sequence[PlannedWorkload],
    lines: Iterable[str],
    *,
    extra_keys: Mapping[str, Mapping[str, object]] | None = None,
) -> bool:
    """Print the plan for each workload, and return whether any workload would change.

    `lines` is the output for humans. `extra_keys` maps the name of a workload to additional keys for its JSON or YAML
    document.
    """
    from cloudless.cli.output.formats import show_plain
    from cloudless.cli.output.serialization import to_plain

    options = current()
    if options.output in ("json", "yaml"):
        show_plain(
            options, [{**to_plain(workload), **(extra_keys or {}).get(workload.name, {})} for workload in planned]
        )
    elif options.output == "name":
        for workload in filter(_has_changes, planned):
            click.echo(f"workload/{_qualified_name(workload)}")
    else:
        for line in lines:
            click.echo(line)
    return any(_has_changes(workload) for workload in planned)


def _qualified_name(planned: PlannedWorkload) -> str:
    return planned.name if planned.namespace == "default" else f"{planned.namespace}/{planned.name}"


def _format_plans(planned: Sequence[PlannedWorkload]) -> Iterator[str]:
    for workload in planned:
        yield from _format_plan(workload)
    yield _summarize(planned)


def _format_plan(planned: PlannedWorkload) -> Iterator[str]:
    yield f"workload/{_qualified_name(planned)} {ACTIONS.get(planned.action, planned.action)}"
    for path, before, after in list_field_changes(planned):
        yield f"  {path}: {format_change(planned, before, after)}"
    for edit in planned.overwritten_edits:
        author = f" by {edit.edited_by}" if edit.edited_by else ""
        yield f"  warning: {edit.field} was edited in the console{author}, and this edit would be overwritten"
    if planned.interrupted:
        yield f"  interruption: the service is unavailable during the update, because {planned.interruption_reason}"
    for warning in planned.warnings:
        yield f"  warning: {warning}"
    yield from _format_tasks_by_node("start", planned.starts)
    yield from _format_tasks_by_node("stop", [task for task in planned.stops if not task.workload])
    for task in planned.stops:
        if task.workload and not task.task_id:
            yield f"  a task of workload {task.workload} would be stopped: {task.reason}"
        elif task.workload:
            yield (
                f"  task {task.task_id} of workload {task.workload} would be stopped on node {task.node_id}: "
                f"{task.reason}"
            )
    yield from _format_pending_slots(planned.unplaced)
    for line in planned.waiting:
        yield f"  waiting: {line}"


def _format_pending_slots(unplaced: Iterable[SlotDiagnosis]) -> Iterator[str]:
    """Yield lines that explain why replicas cannot be scheduled. Slots with identical reasons are grouped."""
    slots_by_reason: dict[tuple[str, ...], list[str]] = {}
    for slot in unplaced:
        nearest = [f"    closest match: node {miss.node_id} {'; '.join(miss.obstacles)}" for miss in slot.nearest]
        slots_by_reason.setdefault((slot.text, *nearest), []).append(str(slot.slot))
    for (text, *nearest), slots in slots_by_reason.items():
        yield f"  pending slot {_format_slots(slots)}: {text}"
        yield from nearest


def _format_tasks_by_node(action: str, tasks: Iterable[PlannedTask]) -> Iterator[str]:
    """Yield one line of planned task changes per node. Nodes beyond the first `_SHOWN_MAX` are summarized in a final
    line.
    """
    slots: dict[str, list[str]] = {}
    for task in tasks:
        slots.setdefault(task.node_id, []).append(str(task.slot))
    for node_id in sorted(slots)[:_SHOWN_MAX]:
        yield f"  {action} slot {_format_slots(slots[node_id])} on {node_id}"
    if len(slots) > _SHOWN_MAX:
        rest = sum(
            len(node_slots) for node_id, node_slots in slots.items() if node_id not in sorted(slots)[:_SHOWN_MAX]
        )
        yield f"  ... and {rest} more tasks to {action} on {len(slots) - _SHOWN_MAX} other nodes"


def _summarize(planned: Iterable[PlannedWorkload]) -> str:
    workloads = list(planned)
    starts, stops = (
        sum(len(workload.starts) for workload in workloads),
        sum(len(workload.stops) for workload in workloads),
    )
    pending = sum(len(workload.unplaced) for workload in workloads)
    changed = sum(1 for workload in workloads if workload.action != "unchanged")
    if not changed and not starts and not stops and not pending:
        return "plan: nothing would change"
    tasks = f"tasks: {starts} to start, {stops} to stop, {pending} pending"
    if replaced := ", ".join(workload.name for workload in workloads if workload.changes_template):
        # The counts cover only the first step of a rollout, which may neither start nor stop a task.
        first_step = f"; in the first step, {tasks}" if starts or stops or pending else ""
        tasks = f"all tasks of {replaced} would be replaced{first_step}"
    return f"plan: {changed} of {len(workloads)} workloads would change ({tasks}). No changes were applied."


def _has_changes(planned: PlannedWorkload) -> bool:
    return planned.action != "unchanged" or bool(planned.starts or planned.stops)


def _format_slots(slots: list[str]) -> str:
    return ", ".join(slots[:_SHOWN_MAX]) + (f" and {len(slots) - _SHOWN_MAX} more" if len(slots) > _SHOWN_MAX else "")
