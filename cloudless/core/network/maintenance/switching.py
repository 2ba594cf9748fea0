"""Plan the changes of maintenance switches. A planner returns None if nothing has to change.

A switch outlives its workloads for a day, so that `down` and `up` do not expose a site in the middle of a migration.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from ipaddress import ip_network

from cloudless.core import keys
from cloudless.core.manifest.route_access import RANGES_MAX
from cloudless.core.model import MaintenanceRecord, MaintenanceSwitch
from cloudless.core.network.maintenance.lookup import list_covered, list_sites, list_switches
from cloudless.core.plan import Change, PutRecord
from cloudless.core.state.cluster_view import View, find_record, list_records, record_unchanged
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.text.field_reader import quote
from cloudless.core.text.maintenance_targets import describe_target, format_off_command
from cloudless.errors import Conflict, FieldViolation, InvalidSpec, NotFound

MESSAGE_LENGTH_MAX = 500
SWITCHES_MAX = 64
"""Bounds the size of a namespace's record."""
UNUSED_RETENTION_MS = 86_400_000


def parse_switch(workload: str, message: str, allow_from: Sequence[str]) -> MaintenanceSwitch:
    """Raises InvalidSpec with all problems."""
    problems = [FieldViolation("message", text) for text in _check_message(message)]
    if len(allow_from) > RANGES_MAX:
        problems.append(FieldViolation("allow_from", f"has {len(allow_from)} entries, but the limit is {RANGES_MAX}"))
    ranges = []
    for text in allow_from[:RANGES_MAX]:
        try:
            ranges.append(str(ip_network("" if "%" in text else text, strict=False)))
        except ValueError:
            requirement = "must be an IP address or a range such as 192.0.2.0/24"
            problems.append(FieldViolation("allow_from", f"{requirement}, not {quote(text)}"))
    if problems:
        raise InvalidSpec(problems)
    return MaintenanceSwitch(workload=workload, message=message.strip(), allow_from=tuple(dict.fromkeys(ranges)))


def _check_message(message: str) -> Iterator[str]:
    if len(message) > MESSAGE_LENGTH_MAX:
        yield f"has {len(message)} characters, but the limit is {MESSAGE_LENGTH_MAX}"
    if escape_controls(message) != message:
        yield "must be one line of text without control characters"


def plan_switch_on(view: View, namespace: str, switch: MaintenanceSwitch) -> Change | None:
    """A switch that is already on keeps its start time. A project's switch replaces those of its workloads."""
    _require_target(view, namespace, switch.workload)
    if not list_sites(view, namespace, switch.workload):
        raise Conflict(
            f"cannot show a maintenance page, because {describe_target(namespace, switch.workload)} has no route to a "
            "service",
            hint="add an `ingress` route, or stop the services to close their published ports",
        )
    others = _list_others(view, namespace, switch.workload)
    if len(others) >= SWITCHES_MAX:
        raise Conflict(
            f"{SWITCHES_MAX} workloads of namespace {namespace} are already in maintenance, which is the limit",
            hint=f"switch the whole namespace with `cloudless ingress maintenance on {namespace}`",
        )
    existing = next((other for other in list_switches(view, namespace) if other.workload == switch.workload), None)
    if existing is not None:
        switch = replace(existing, message=switch.message, allow_from=switch.allow_from)
    return _store(view, namespace, [*others, switch], f"switch on maintenance in namespace {namespace}")


def plan_switch_off(view: View, namespace: str, workload: str) -> Change | None:
    """For a project, the switches of its workloads are turned off too."""
    others = _list_others(view, namespace, workload)
    change = _store(view, namespace, others, f"switch off maintenance in namespace {namespace}")
    if change is None:
        _require_target(view, namespace, workload)
    return change


def plan_switch_reap(view: View, now_ms: int) -> Iterator[Change]:
    """Record since when a switch has no workloads, and delete it when its retention has passed."""
    for record in list_records(view, MaintenanceRecord):
        if any(f"/{record.namespace}/" in key for key in view.quarantined):  # An unreadable workload may have routes.
            continue
        switches = [_track_use(view, record.namespace, switch, now_ms) for switch in record.switches]
        kept = [switch for switch in switches if now_ms - (switch.unused_since_ms or now_ms) < UNUSED_RETENTION_MS]
        if change := _store(view, record.namespace, kept, f"review the maintenance of namespace {record.namespace}"):
            yield change


def _track_use(view: View, namespace: str, switch: MaintenanceSwitch, now_ms: int) -> MaintenanceSwitch:
    is_used = bool(list_sites(view, namespace, switch.workload))
    return replace(switch, unused_since_ms=0 if is_used else switch.unused_since_ms or now_ms)


def _require_target(view: View, namespace: str, workload: str) -> None:
    if not list_covered(view, namespace, workload):
        raise NotFound(
            f"{describe_target(namespace, workload)} does not exist",
            hint="name a project or a NAMESPACE/WORKLOAD that `cloudless ingress list` shows",
        )


def _list_others(view: View, namespace: str, workload: str) -> list[MaintenanceSwitch]:
    """Return the switches that a change of the target leaves alone. Raises Conflict if another switch covers it."""
    others = [switch for switch in list_switches(view, namespace) if workload not in ("", switch.workload)]
    if any(not switch.workload for switch in others):
        raise Conflict(
            f"cannot switch workload {namespace}/{workload} alone, because its whole project is in maintenance",
            hint=f"switch the project instead, for example with `{format_off_command(namespace, '')}`",
        )
    return others


def _store(view: View, namespace: str, switches: Sequence[MaintenanceSwitch], reason: str) -> Change | None:
    key = keys.maintenance(namespace)
    existing = find_record(view, MaintenanceRecord, namespace) or MaintenanceRecord(namespace=namespace)
    record = replace(existing, switches=tuple(sorted(switches, key=lambda switch: switch.workload)))
    if record == existing:
        return None
    change = Change(preconditions=(record_unchanged(view, key),), reason=reason)
    return replace(change, puts=(PutRecord(key, record),)) if switches else replace(change, deletes=(key,))
