"""`workload plan`: what applying a manifest would do, without doing it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.options.defaults import new_defaults_option
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.manifests import Manifests, manifest_options

if TYPE_CHECKING:
    from cloudless.rpc.v1.workload_pb2 import PlannedField, PlannedTask, PlannedWorkload, SlotDiagnosis

CHANGES = 1
"""Exit code if something would change, as Nomad's: 2 and above are errors."""
_ACTIONS = {"created": "would be created", "changed": "would be changed"}
_SHOWN_MAX = 20
_VALUE_MAX = 100


@click.command("plan", cls=Command)
@manifest_options
@new_defaults_option
def plan(manifests: Manifests, new_defaults: bool) -> None:
    """Show what applying manifests would do: changes, where tasks would run, which would be pending and why.

    Nothing is written. Only the first step is shown: a rolling update continues from there, and the scheduler may
    later choose other, equally good nodes. Exits with 0 if nothing would change, with 1 if something would.
    """
    from cloudless.cli.client.methods import PLAN_WORKLOAD
    from cloudless.cli.operations.manifests.namespace import apply_namespace, reject_duplicates_of_default
    from cloudless.core.compose.names import UNVERIFIED_CLAIMS_ANNOTATION
    from cloudless.rpc.v1.workload_pb2 import PlanWorkloadRequest

    options = current()
    manifests = apply_namespace(manifests, options)
    request = PlanWorkloadRequest(read=options.read(), manifest=manifests.text, new_defaults=new_defaults)
    with options.client() as client, manifests.named():
        reject_duplicates_of_default(client, manifests, options)
        if UNVERIFIED_CLAIMS_ANNOTATION in manifests.text:
            from cloudless.cli.compose.safeguards.converted_volumes import verify_claims

            verify_claims(client, manifests.text)
        planned = client.call(PLAN_WORKLOAD, request).workloads
    if show_plans(planned):
        raise SystemExit(CHANGES)


def show_plans(planned: Sequence[PlannedWorkload], *, is_all: bool = True) -> bool:
    """Print plans, and return whether something would change. Unless they are all that would, nothing is summed up."""
    from cloudless.cli.output.formats import show_plain
    from cloudless.cli.output.plain import to_plain

    options = current()
    if options.output in ("json", "yaml"):
        show_plain(options, [to_plain(each) for each in planned])
    elif options.output == "name":
        for each in filter(_changes, planned):
            click.echo(f"workload/{_qualified_name(each)}")
    else:
        for each in planned:
            for line in _lines(each):
                click.echo(line)
        click.echo(_sum(planned) if is_all else "plan: nothing has been changed yet")
    return any(_changes(each) for each in planned)


def _qualified_name(planned: PlannedWorkload) -> str:
    return planned.name if planned.namespace == "default" else f"{planned.namespace}/{planned.name}"


def _lines(planned: PlannedWorkload) -> Iterator[str]:
    yield f"workload/{_qualified_name(planned)} {_ACTIONS.get(planned.action, planned.action)}"
    for field in planned.fields:
        for path, before, after in _entries(field):
            if planned.action != "changed":
                yield f"  {path}: {_short(after)}"
            else:
                yield f"  {path}: {' -> '.join(_differing(before, after))}"
    for field in planned.kept_defaults:
        yield f"  {field.path}: stays {_short(field.before)}; {_short(field.after)} with --new-defaults"
    for warning in planned.warnings:
        yield f"  warning: {warning}"
    yield from _by_node("start", planned.starts)
    yield from _by_node("stop", [task for task in planned.stops if not task.workload])
    for task in planned.stops:
        if task.workload and not task.task_id:
            yield f"  stop a task of {task.workload}: {task.reason}"
        elif task.workload:
            yield f"  stop {task.task_id} of {task.workload} on {task.node_id}: {task.reason}"
    yield from _pending(planned.unplaced)
    for line in planned.waiting:
        yield f"  waits: {line}"


def _entries(field: PlannedField) -> list[tuple[str, str, str]]:
    """Return path, value before and after; of a mapping, such as `env`, each entry that differs."""
    import json

    try:
        before, after = json.loads(field.before or "{}"), json.loads(field.after or "{}")
    except ValueError:
        before = after = None
    if field.path == "ingress":
        before, after = _by_host_and_path(before), _by_host_and_path(after)
    if not (isinstance(before, dict) and isinstance(after, dict) and (before or after)):
        return [(field.path, field.before, field.after)]
    names = [name for name in dict.fromkeys((*before, *after)) if before.get(name) != after.get(name)]

    def write(values: dict[str, object], name: str) -> str:
        return json.dumps(values[name], ensure_ascii=False) if name in values else "none"

    between = " " if field.path == "ingress" else "."
    return [(f"{field.path}{between}{name}", write(before, name), write(after, name)) for name in sorted(names)]


def _by_host_and_path(routes: Any) -> dict[str, object]:
    """Return the other fields of routes, so that one that is added does not seem to change those after it."""
    found: dict[str, object] = {}
    for route in routes or ():
        hosts = route.pop("hosts", None) or [route.pop("host")]
        paths = route.pop("paths", None) or [route.pop("path", "/")]
        found |= {host + path: route for host in hosts for path in paths}
    return found


def _differing(before: str, after: str) -> tuple[str, str]:
    """Return both values short enough to read; of long ones the part from where they differ."""
    same = next((at for at, (one, other) in enumerate(zip(before, after, strict=False)) if one != other), 0)
    if max(len(before), len(after)) <= _VALUE_MAX or same < _VALUE_MAX // 2:
        return _short(before), _short(after)
    begin = same - _VALUE_MAX // 5
    return _short(f"…{before[begin:]}"), _short(f"…{after[begin:]}")


def _pending(unplaced: Iterable[SlotDiagnosis]) -> Iterator[str]:
    """Yield why slots have no node; those with the same reasons share their lines."""
    alike: dict[tuple[str, ...], list[str]] = {}
    for slot in unplaced:
        near = [f"    nearest {miss.node_id}: {'; '.join(miss.obstacles)}" for miss in slot.nearest]
        alike.setdefault((slot.text, *near), []).append(str(slot.slot))
    for (text, *near), slots in alike.items():
        yield f"  pending slot {_few(slots)}: {text}"
        yield from near


def _by_node(what: str, tasks: Iterable[PlannedTask]) -> Iterator[str]:
    """Yield one line for each node; at most so many."""
    slots: dict[str, list[str]] = {}
    for task in tasks:
        slots.setdefault(task.node_id, []).append(str(task.slot))
    for node_id in sorted(slots)[:_SHOWN_MAX]:
        yield f"  {what} slot {_few(slots[node_id])} on {node_id}"
    if len(slots) > _SHOWN_MAX:
        rest = sum(len(held) for node_id, held in slots.items() if node_id not in sorted(slots)[:_SHOWN_MAX])
        yield f"  {what} {rest} more on {len(slots) - _SHOWN_MAX} other nodes"


def _sum(planned: Iterable[PlannedWorkload]) -> str:
    every = list(planned)
    starts, stops = sum(len(each.starts) for each in every), sum(len(each.stops) for each in every)
    pending = sum(len(each.unplaced) for each in every)
    changed = sum(1 for each in every if each.action != "unchanged")
    if not changed and not starts and not stops and not pending:
        return "plan: nothing would change"
    tasks = f"tasks: {starts} start, {stops} stop, {pending} pending"
    return f"plan: {changed} of {len(every)} workloads would change; {tasks}; nothing has been changed yet"


def _changes(planned: PlannedWorkload) -> bool:
    return planned.action != "unchanged" or bool(planned.starts or planned.stops)


def _few(slots: list[str]) -> str:
    return ", ".join(slots[:_SHOWN_MAX]) + (f" and {len(slots) - _SHOWN_MAX} more" if len(slots) > _SHOWN_MAX else "")


def _short(value: str) -> str:
    return value if len(value) <= _VALUE_MAX else value[: _VALUE_MAX - 1] + "…"
