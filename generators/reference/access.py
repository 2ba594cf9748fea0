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
description of the roles, see [Users](../guides/users.md#roles).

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

_PRIVILEGES = """\
## Privileges of tasks

Some manifest fields, and the Compose keys that become these fields, give a task access to its node. Admins and unbound
operators can use all of them. A bound operator can use the denied fields only in a privileged namespace. A nonzero
`uid` or `gid` in the `secrets` or `files` of a process task is also a privilege.

| What the task does | Bound operator |
|---|---|
| A process task uses none of the fields in this table. | Allowed |
| A process task chooses its user or group with `runAsUser` or `runAsGroup`. | Denied |
| A process task runs as the agent's user by setting `runAsNonRoot: false`. | Denied |
| A process task adds a capability other than `NET_BIND_SERVICE` with `capabilities.add`. | Denied |
| A container chooses its user or group with `runAsUser` or `runAsGroup`. | Allowed |
| A container uses `capabilities.add` to add `NET_RAW` or a capability that Docker does not grant by default. | \
Denied |
| A container runs in privileged mode with `privileged: true`. | Denied |
| A container shares a Linux namespace with its node by setting `hostNetwork`, `hostPid` or `hostIpc`. | Denied |
| A container is a sidecar of a task that has no privileges. | Allowed |
| A container is a sidecar of a task that has privileges, which requires `sidecarOf.privilegedOwner`. | Denied |
| A container uses `securityContext.options` to set `no-new-privileges`, Docker's default AppArmor profile, an \
SELinux level or an SELinux container type. | Allowed |
| A container sets any other security option in `securityContext.options`, or enables mount `propagation` for a \
volume. | Denied |
| A container accesses devices of its node with `devices`. | Denied |
| A container sets only `sysctls` that Kubernetes classifies as safe. | Allowed |
| A container sets `sysctls` that Kubernetes does not classify as safe. | Denied |
| A container mounts an NFS or CIFS share as a volume with `driver: local`. | Allowed |
| A container mounts a Docker volume that could expose data on its node. Such a volume has a `volumeName`, a \
`driver` other than `local`, a `type` other than NFS or CIFS, the option `o: bind`, or a `device` that is a path on \
the node. | Denied |
| A process task or container exposes a port with `hostPort` or `publish`. | Allowed |
| A process task or container mounts a path of its node with `hostPath`. | Denied |
| A process task or container can raise its CPU priority because it sets `rlimits.rtprio` above 0 or `rlimits.nice` \
above 20. | Denied |
"""


def render_access_reference() -> str:
    """Return the text of docs/reference/access.md."""
    methods = {name.removeprefix(PACKAGE): rule for name, rule in RULES.items()}
    return "\n".join([_INTRO, *_table("Methods", methods), "", *_table("HTTP endpoints", PAGES), "", _PRIVILEGES])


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
