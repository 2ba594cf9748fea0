"""Parse the `securityContext` section of a manifest, which sets a task's user, privileges and process limits."""

from __future__ import annotations

import re
from dataclasses import replace

from cloudless.core.manifest.fields.declaration import Record
from cloudless.core.manifest.fields.reader import read_record
from cloudless.core.manifest.fields.writer import write_record
from cloudless.core.model import CAPABILITIES, RLIMIT_NAMES, RLIMIT_UNLIMITED, Rlimit, SecurityContext
from cloudless.core.text.field_reader import Fields, FieldViolations, quote, read_text

USER_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]{0,31}")
ID_MAX = 2**31 - 1
GROUPS_MAX = 64
AMOUNT_MAX = 10**18 - 1


def check_security_context(context: SecurityContext, fields: Fields) -> None:
    """Report the fields of a security context that contradict each other."""
    user_name = context.run_as_user_name
    if context.run_as_non_root and (context.run_as_user == 0 or user_name == "root"):
        fields.problems.add(
            fields.at("runAsUser"), f"the task cannot run as root (user {user_name or 0}) when `runAsNonRoot` is true"
        )
    for name in context.add_capabilities:
        if name in context.drop_capabilities:
            fields.problems.add(fields.at("capabilities"), f"the capability {name} is both added and dropped")


def read_owner(fields: Fields, name: str, kind: str) -> tuple[int | None, str]:
    """Parse a user or a group and return its numeric ID or its name.

    The result is (None, "") if the field is omitted. `kind` is "user" or "group" and is used in the error message.
    """
    value = fields.take(name)
    if isinstance(value, str) and USER_NAME.fullmatch(value):
        return None, value
    if isinstance(value, str) and not value.isdigit():
        message = f"must be the name or number of a {kind}, like postgres or 1000, not {quote(value)}"
        fields.problems.add(fields.at(name), message)
        return None, ""
    number = Fields({name: value}, fields.path, fields.problems).integer(name, -1, minimum=0, maximum=ID_MAX)
    return None if number < 0 else number, ""


def format_owner(owner: tuple[int | None, str]) -> int | str | None:
    number, name = owner
    return name or number


def format_groups(groups: tuple[str, ...]) -> list[int | str]:
    return [int(group) if group.isdecimal() else group for group in groups]


def read_groups(fields: Fields, name: str) -> tuple[str, ...]:
    groups = []
    for path, item in fields.items(name, count_max=GROUPS_MAX):
        group = read_text(item, path, fields.problems, length_max=32, convert=not isinstance(item, bool))
        if group.isascii() and group.isdecimal() and int(group) <= ID_MAX:
            groups.append(str(int(group)))
        elif USER_NAME.fullmatch(group):
            groups.append(group)
        elif not fields.problems.has(path):
            fields.problems.add(path, f"must be the name or number of a group, like video or 44, not {quote(item)}")
    return tuple(dict.fromkeys(groups))


def read_capabilities(fields: Fields, name: str) -> tuple[str, ...]:
    capabilities: list[str] = []
    for path, item in fields.items(name, count_max=len(CAPABILITIES)):
        text = read_text(item, path, fields.problems, length_max=64)
        capability = text.upper().removeprefix("CAP_")
        if text and capability not in CAPABILITIES:
            fields.problems.add_unknown(path, text.upper(), CAPABILITIES, kind="capability")
        elif capability in capabilities:
            fields.problems.add(path, f"{capability} is listed twice")
        else:
            capabilities.append(capability)
    return tuple(capabilities)


def read_rlimits(fields: Fields, name: str, bounds: Record) -> tuple[Rlimit, ...]:
    """Parse the `rlimits` mapping and return the limits sorted by name.

    A single value sets both the soft and the hard limit. `bounds` declares the mapping that sets them separately.
    """
    mapping = fields.child(name)
    rlimits: list[Rlimit] = []
    for resource in RLIMIT_NAMES:
        value, path = mapping.take(resource), mapping.at(resource)
        if value is None:
            continue
        if isinstance(value, dict):
            limit = replace(read_record(bounds, Fields(value, path, fields.problems)), name=resource)
        else:
            amount = _read_amount(value, path, fields.problems)
            limit = Rlimit(name=resource, soft=amount, hard=amount)
        if limit.hard != RLIMIT_UNLIMITED and not RLIMIT_UNLIMITED < limit.soft <= limit.hard:
            fields.problems.add(path, "the soft limit must not exceed the hard limit")
        rlimits.append(limit)
    mapping.finish()
    return tuple(rlimits)


def format_rlimits(rlimits: tuple[Rlimit, ...], bounds: Record) -> dict[str, object]:
    return {
        limit.name: format_rlimit_amount(limit.soft) if limit.soft == limit.hard else write_record(bounds, limit)
        for limit in rlimits
    }


def read_rlimit_amount(fields: Fields, name: str) -> int:
    return _read_amount(fields.take(name), fields.at(name), fields.problems)


def format_rlimit_amount(amount: int) -> int | str:
    return "unlimited" if amount == RLIMIT_UNLIMITED else amount


def _read_amount(value: object, path: str, problems: FieldViolations) -> int:
    if value == "unlimited":
        return RLIMIT_UNLIMITED
    if isinstance(value, int) and not isinstance(value, bool) and 0 <= value <= AMOUNT_MAX:
        return value
    problems.add(path, f'must be a whole number of at least 0, or "unlimited", not {quote(value)}')
    return 0
