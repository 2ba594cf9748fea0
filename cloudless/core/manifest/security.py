"""Read as whom and within which bounds a task runs."""

from __future__ import annotations

import re

from cloudless.core.manifest.security_options import read_security_options
from cloudless.core.model import CAPABILITIES, RLIMIT_NAMES, RLIMIT_UNLIMITED, Rlimit, SecurityContext
from cloudless.core.text.fields import Fields, Problems, describe, quote, read_text

USER_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]{0,31}")
ID_MAX = 2**31 - 1
GROUPS_MAX = 64
AMOUNT_MAX = 10**18 - 1


def read_security_context(fields: Fields) -> SecurityContext:
    """Return the security context of a mapping; an empty one is the default."""
    fields.accept(readOnlyRootFilesystem="readOnlyRoot")
    capabilities = fields.child("capabilities")
    user, name = _read_owner(fields, "runAsUser", "user")
    group, group_name = _read_owner(fields, "runAsGroup", "group")
    made = SecurityContext(
        run_as_user=user,
        run_as_user_name=name,
        run_as_group=group,
        run_as_group_name=group_name,
        supplemental_groups=_read_groups(fields),
        options=read_security_options(fields),
        read_only_root=fields.flag("readOnlyRoot", False),
        add_capabilities=_read_capabilities(capabilities, "add"),
        drop_capabilities=_read_capabilities(capabilities, "drop"),
        private_tmp=fields.flag("privateTmp", False),
        rlimits=_read_rlimits(fields.child("rlimits")),
        run_as_non_root=_read_wish(fields, "runAsNonRoot"),
        privileged=fields.flag("privileged", False),
    )
    capabilities.finish()
    fields.finish()
    if made.run_as_non_root and (made.run_as_user == 0 or name == "root"):
        fields.problems.add(fields.at("runAsUser"), f"{name or 0} is root, which runAsNonRoot forbids")
    for name in made.add_capabilities:
        if name in made.drop_capabilities:
            fields.problems.add(fields.at("capabilities"), f"{name} is both added and dropped")
    return made


def _read_owner(fields: Fields, name: str, kind: str) -> tuple[int | None, str]:
    """Return the number or the name of a user or group (`kind`); neither if it is not said."""
    value = fields.take(name)
    if isinstance(value, str) and USER_NAME.fullmatch(value):
        return None, value
    if isinstance(value, str) and not value.isdigit():
        message = f"must be the name or number of a {kind}, like postgres or 1000, not {quote(value)}"
        fields.problems.add(fields.at(name), message)
        return None, ""
    number = Fields({name: value}, fields.path, fields.problems).whole(name, -1, least=0, most=ID_MAX)
    return None if number < 0 else number, ""


def _read_groups(fields: Fields) -> tuple[str, ...]:
    found = []
    for path, item in fields.items("supplementalGroups", count_max=GROUPS_MAX):
        group = read_text(item, path, fields.problems, length_max=32, convert=not isinstance(item, bool))
        if group.isascii() and group.isdecimal() and int(group) <= ID_MAX:
            found.append(str(int(group)))
        elif USER_NAME.fullmatch(group):
            found.append(group)
        elif not fields.problems.has(path):
            fields.problems.add(path, f"must be the name or number of a group, like video or 44, not {quote(item)}")
    return tuple(dict.fromkeys(found))


def _read_wish(fields: Fields, name: str) -> bool | None:
    """Return true or false, None if neither is said."""
    value = fields.take(name)
    if value is None or isinstance(value, bool):
        return value
    fields.problems.add(fields.at(name), f"must be true or false, not {describe(value)}")
    return None


def _read_capabilities(fields: Fields, name: str) -> tuple[str, ...]:
    found: list[str] = []
    for path, item in fields.items(name, count_max=len(CAPABILITIES)):
        written = read_text(item, path, fields.problems, length_max=64)
        capability = written.upper().removeprefix("CAP_")
        if written and capability not in CAPABILITIES:
            fields.problems.add_unknown(path, written.upper(), CAPABILITIES, kind="capability")
        elif capability in found:
            fields.problems.add(path, f"{capability} is listed twice")
        else:
            found.append(capability)
    return tuple(found)


def _read_rlimits(fields: Fields) -> tuple[Rlimit, ...]:
    """Return the limits, sorted by name. A single amount is both the limit in force and the highest one."""
    found: list[Rlimit] = []
    for name in RLIMIT_NAMES:
        value = fields.take(name)
        if value is None:
            continue
        path = fields.at(name)
        if isinstance(value, dict):
            bounds = Fields(value, path, fields.problems)
            soft = _read_amount(bounds.take("soft"), bounds.at("soft"), fields.problems)
            hard = _read_amount(bounds.take("hard"), bounds.at("hard"), fields.problems)
            bounds.finish()
        else:
            soft = hard = _read_amount(value, path, fields.problems)
        if hard != RLIMIT_UNLIMITED and not RLIMIT_UNLIMITED < soft <= hard:
            fields.problems.add(path, "soft must be at most hard")
        found.append(Rlimit(name=name, soft=soft, hard=hard))
    fields.finish()
    return tuple(found)


def _read_amount(value: object, path: str, problems: Problems) -> int:
    if value == "unlimited":
        return RLIMIT_UNLIMITED
    if isinstance(value, int) and not isinstance(value, bool) and 0 <= value <= AMOUNT_MAX:
        return value
    problems.add(path, f'must be a whole number of at least 0, or "unlimited", not {quote(value)}')
    return 0
