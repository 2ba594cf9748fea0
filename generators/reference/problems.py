"""Generate the reference page of cluster problems from their catalog."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.monitoring.doctor.problem_rules import PROBED_FINDINGS, finding_code_of
from cloudless.core.monitoring.problems.catalog import CONDITION_KINDS, GROUPS, ProblemKind

_INTRO = """\
# Cluster problems

Coordinators compute one list of everything that is currently wrong in the cluster. To show the list, run:

```sh
cloudless status
```

[Read and silence problems](../guides/notifications.md#read-the-status) explains the order and the grouping.
A problem disappears as soon as its
cause is gone. The following views show the same list or a part of it:

| View | Problems shown |
|---|---|
| `cloudless status`, `GET /v1/cluster/status`, the console | All problems. |
| `cloudless doctor` | All problems, as [findings](doctor.md), and the results of additional checks. |
| `node list`, `node get`, `node describe` | The problems of the nodes. |
| `workload explain`, `compose ps` | The problems that affect the workload or the project, and their causes. |
| The metric `cloudless_coordinator_problems` | The number of problems by kind and severity. |
| The metric `cloudless_coordinator_problem_active` | One series per problem, for the [alerts](../runbooks/README.md). |

Tables and the console show the first 20 problems. With `-o wide` or `-o json`, you get the first 200.

If your identity is restricted to namespaces, you see the problems of your workloads, and of all coordinators, nodes and
backups. The workloads, tasks and volumes of other namespaces are not named.

## Severity and health

| Severity | Meaning |
|---|---|
| `critical` | Requests to a route fail, a workload has no ready replica, or the cluster rejects changes. |
| `error` | Something is failing, but the cluster and the affected workloads still work. |
| `warning` | Something needs attention before it causes a failure. |

The cluster's health is `degraded` while it has a `critical` or `error` problem, or one of the warnings that are marked
below. The health is `unavailable` if the responding coordinator has lost contact with the quorum. Its list of node and
workload problems is then based on the last known state.

## Fields

With `-o json`, the list is in `clusterProblems`. The key `problems` contains only the messages of the problems that
affect the health.

| Field | Meaning |
|---|---|
| `id` | `KIND` or `KIND/SUBJECT`, such as `node-offline/h1`. The ID is the same on every coordinator. |
| `kind`, `severity` | The kinds are listed below. Match these fields in scripts, because messages can change. |
| `sinceMs` | The time at which the problem started. |
| `message`, `fix` | What is wrong, and the steps to take. The safest step comes first. |
| `group` | The ID of the root cause under which the problem is shown. |
| `headline`, `groupSeverity` | For a root cause: the summary and the highest severity of its group. |
| `silencedUntilMs`, `silencedBy`, `silenceReason` | The problem's silence, if it has one. |
| `reason` | A stable code for the cause, if the kind can have several. |
| `actions` | The commands in `fix` that a client can offer as buttons, each with its `kind` and target. |
| `causes` | The IDs of the problems that cause this problem. |
| `coordinators`, `nodes`, `workloads`, `tasks`, `volumes`, `routes` | The affected objects, up to 50 of each type. |

If the cluster state does not record when a problem started, each coordinator reports when it first detected the
problem. These times differ by up to five seconds, and are reset when the coordinator restarts.
"""
_NOTES = {
    "Node conditions": """\
An agent detects these faults on its own node, and supplies the message and the fix. A condition is a `warning` if it
does not affect tasks yet. Agents can report further kinds, such as warnings about the host's configuration.""",
    "Workloads": """\
A workload has at most one problem, which names the most specific cause. The severity is `critical` if no replica is
ready.""",
}


def write_manual() -> str:
    """Return the text of docs/reference/problems.md."""
    return _INTRO + "".join(f"{line}\n" for title, kinds in GROUPS for line in _format_group(title, kinds))


def _format_group(title: str, kinds: tuple[ProblemKind, ...]) -> Iterator[str]:
    yield f"\n## {title}\n"
    if title in _NOTES:
        yield f"{_NOTES[title]}\n"
    yield "| Kind | Severity | Meaning | Doctor finding |\n|---|---|---|---|"
    for kind in kinds:
        code = finding_code_of(kind.name, kind.severity, on_node=kind.name in CONDITION_KINDS)
        findings = ", ".join(f"`{name}`" for name in PROBED_FINDINGS.get(kind.name, (code,)))
        severity = f"`{kind.severity}`" + (", affects health" if kind.degrades else "")
        yield f"| `{kind.name}` | {severity} | {kind.description} | {findings} |"
