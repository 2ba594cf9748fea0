"""Format the plan of a Compose project with the names of its services and the keys of its files."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence

from cloudless.cli.output.planned_fields import ACTIONS, format_change, list_field_changes
from cloudless.core.compose.compose_terms import has_compose_key, name_field, to_compose_terms
from cloudless.core.identity.identity_uri import describe_actor
from cloudless.rpc.v1.workload_pb2 import PlannedTask, PlannedWorkload, SlotDiagnosis

_UNSET_VALUES = ("null", "0Mi", "0m")


def format_plan(
    planned: Sequence[PlannedWorkload], services: Mapping[str, str], *, has_steps: bool, is_wide: bool
) -> Iterator[str]:
    """`services` maps workload names to service names. With `has_steps`, uploads or restarts are also pending."""
    is_empty = not has_steps
    for workload in planned:
        details = [f"  {line}" for line in _describe_service(workload, is_wide=is_wide)]
        if details or workload.action != "unchanged":
            is_empty = False
            yield f"{services.get(workload.name, workload.name)} {ACTIONS.get(workload.action, workload.action)}"
            yield from details
    yield "plan: nothing would change" if is_empty else "this is only a plan; nothing has been changed yet"


def _describe_service(planned: PlannedWorkload, *, is_wide: bool) -> Iterator[str]:
    if is_wide or planned.action != "created":  # The fields of a new service would only repeat the Compose file.
        yield from _describe_fields(planned, is_wide=is_wide)
    for edit in planned.overwritten_edits:
        author = f" by {describe_actor(edit.edited_by)}" if edit.edited_by else ""
        yield f"warning: {name_field(edit.field)} was edited in the console{author}, and this edit would be overwritten"
    if planned.interrupted:
        reason = to_compose_terms(planned.interruption_reason)
        yield f"interruption: the service is unavailable during the update, because {reason}"
    yield from _describe_containers(planned)
    yield from _describe_unplaced(planned.unplaced)


def _describe_fields(planned: PlannedWorkload, *, is_wide: bool) -> Iterator[str]:
    """A mapping consists of manifest fields, so it is shown only if the user has written it in `x-cloudless`."""
    for path, before, after in list_field_changes(planned):
        has_mapping = any(value.startswith(('{"', '[{"')) for value in (before, after))
        if has_mapping and has_compose_key(path) and not is_wide:
            yield f"{name_field(path)}: changed; use `-o wide` to show the values"
        else:
            old, new = ("none" if value in _UNSET_VALUES else value for value in (before, after))
            yield f"{name_field(path)}: {format_change(planned, old, new)}"


def _describe_containers(planned: PlannedWorkload) -> Iterator[str]:
    """The cluster plans only the first step of an update, so its counts and waits would be misleading."""
    if planned.changes_template:
        yield "its containers would be replaced"
    else:
        yield from _count_by_node("start", planned.starts)
        yield from _count_by_node("stop", (task for task in planned.stops if not task.workload))
        yield from (f"waiting: {to_compose_terms(line)}" for line in planned.waiting)
    for task in planned.stops:
        if task.workload:
            node = f" on {task.node_id}" if task.node_id else ""
            yield f"a container of {task.workload} would stop{node}: {to_compose_terms(task.reason)}"


def _count_by_node(verb: str, tasks: Iterable[PlannedTask]) -> Iterator[str]:
    for node_id, count in sorted(Counter(task.node_id for task in tasks).items()):
        yield f"{_format_count(count)} would {verb} on {node_id}"


def _describe_unplaced(slots: Iterable[SlotDiagnosis]) -> Iterator[str]:
    reasons = Counter((slot.text, *_describe_near_misses(slot)) for slot in slots)
    for (reason, *near_misses), count in reasons.items():
        yield f"{_format_count(count)} could not start: {to_compose_terms(reason)}"
        yield from map(to_compose_terms, near_misses)


def _describe_near_misses(slot: SlotDiagnosis) -> list[str]:
    return [f"  closest match: node {miss.node_id} {'; '.join(miss.obstacles)}" for miss in slot.nearest]


def _format_count(count: int) -> str:
    return "1 container" if count == 1 else f"{count} containers"
