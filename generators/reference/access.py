"""Generate the reference page that lists who may call each API method, from the authorization rules.

A test calls every method and HTTP endpoint as each kind of caller and compares the results with the page.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from cloudless.core.identity.access_model import CallScope, Rule
from cloudless.core.identity.access_rules import PACKAGE, PAGES, RULES
from cloudless.core.model import Role

_INTRO = """\
# Access

This page lists the permissions that each API call requires. An HTTP path has the same rules as the gRPC method that it
maps to (see [`openapi.json`](openapi.json)). `exec` and backup downloads are available only over gRPC. For a
description of the roles, see [security](../guides/users.md#roles).

The tables have the following columns:

| column | meaning |
|---|---|
| role | The minimum role that a user needs: `viewer`, `operator` or `admin`. `nobody` means that no user has access. |
| bound | Whether users who are restricted to namespaces have access: `yes`, `own` (only in their namespaces) or `no`. |
| agent, coordinator | Whether agents and coordinators have access: `yes`, `self` (only on their own behalf) or `no`. |

Calls with the role `anyone` do not require a certificate. A revoked identity can make only these calls. If you are
restricted to namespaces and request a task from another namespace by its ID, you get a "not found" error.

A [CI credential](../guides/ci.md) has the same access as a viewer or an operator who is restricted to namespaces,
except that it cannot call `Renew`, `Reenrol`, `DeleteVolumeBackups` or `DisableVolumeBackups`, or
[destroy data](../guides/ci.md#limits) through other calls.
"""


def render_access_reference() -> str:
    """Return the text of docs/reference/access.md."""
    methods = {name.removeprefix(PACKAGE): rule for name, rule in RULES.items()}
    return "\n".join([_INTRO, *_table("Methods", methods), "", *_table("HTTP endpoints", PAGES), ""])


def _table(title: str, rules: Mapping[str, Rule]) -> Iterator[str]:
    yield f"## {title}\n"
    yield "| call | role | bound | agent | coordinator |"
    yield "|---|---|---|---|---|"
    for name, rule in rules.items():
        yield f"| `{name}` | {' | '.join(_cells(rule))} |"


def _cells(rule: Rule) -> tuple[str, str, str, str]:
    if rule.anyone:
        return "anyone", "yes", "yes", "yes"
    bound = {CallScope.CLUSTER: "no", CallScope.SHARED: "yes", CallScope.NAMESPACE: "own"}[rule.reach]
    if rule.people in (None, Role.ADMIN):  # admins cannot be restricted to namespaces
        bound = "no"
    role = rule.people.value.lower() if rule.people is not None else "nobody"
    return role, bound, _machine(rule, Role.AGENT), _machine(rule, Role.COORDINATOR)


def _machine(rule: Rule, role: Role) -> str:
    if role not in rule.machines:
        return "no"
    return "self" if rule.own else "yes"
