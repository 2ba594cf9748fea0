"""Read a cluster's stored state with the command line of any release, and compare two such readings."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Any

import yaml

from tests.integration.earlier_release import CommandLine, includes

State = dict[str, Any]

AUDIT_TRAIL = "events --audit 1d"
_QUERIES = {
    "0.1": (
        "workload list", "node list", "task list", "token list --all", "identity list", "ca status", "ca key",
        "cluster autopilot get", "cluster scheduler get", "cluster snapshot schedule", "cluster status",
        "cluster members",
    ),
    "0.2": ("secret list", "volume list", "namespace list"),
    "0.3": ("config list", "registry list", "ingress list", "network get", "image list", "folder list"),
    "0.7": ("credential list", "compose -p blog history"),
    "0.9": ("workload runs report", "notify list", "backup target list", "backup list"),
    "0.13": (AUDIT_TRAIL,),
}  # fmt: skip
"""The commands that show stored records, by the version that introduced them."""
_VOLATILE = re.compile(
    # The request and the process that answers it.
    r"header|revision|digest|pid|startedAtMs|version|term|leader|linked|raft.*|etcd(Db.*|RaftTerm|LeaderMemberId)|"
    r"quotaHoursLeft|"
    # The time since the last heartbeat or scheduled backup.
    r"last[A-Z].*|dueAtMs|"
    # What agents report, and what is derived from their reports.
    r"observed|summary|incarnation|reachability|reliability|sinceMs|reason|health|problems|nodesReady|tasksRunning"
    # Cluster problems are never stored, and depend on which nodes are online.
    r"|clusterProblems"
    # The progress of the upload of images and folders to a backup target, which continues in the background.
    r"|target(Warning|Failed)"
)
"""Fields that change without any write by a user."""
_UNPLACED = re.compile(r"(\d+) (?:task|container)s? ha(?:s|ve) (?:no node|not been scheduled)")
"""Earlier releases report unplaced tasks in one message, and the current release has one message per workload."""
_DEPENDS_ON_ONLINE_NODES = {
    "cluster status": {"nodesOffline", "nodesCordoned"},
    "node list": {"phase"},
    "task list": {"state"},
    "volume list": {"state"},
    "ingress list": {"readyTasks", "traffic"},
    "image list": {"nodeIds", "requiredNodeIds", "replicated"},
    "folder list": {"nodeIds", "requiredNodeIds", "replicated"},
}


def read_state(cli: CommandLine, release: str) -> State:
    """Return the JSON output of every query that `release` supports, by query."""
    state = {
        query: cli.json(*query.split())
        for since, queries in _QUERIES.items()
        if includes(release, since)
        for query in queries
    }
    for workload in state["workload list"]:
        name = "{namespace}/{name}".format_map(workload["record"])
        state[f"workload history {name}"] = cli.json("workload", "history", name)
        state[f"manifest {name}"] = yaml.safe_load(cli.output("workload", "get", name, "-o", "yaml"))
    return state


def find_losses(before: State, after: State, ignored: Iterable[str] = ()) -> list[str]:
    """Describe each value of `before` that is missing or different in `after`, except in the `ignored` fields.

    Additions are allowed.
    """
    losses: list[str] = []
    for query, answer in before.items():
        fields = {*ignored, *_DEPENDS_ON_ONLINE_NODES.get(query, ())}
        losses += _compare(answer, after.get(query), f"`{query}`", fields)
    return losses


def _compare(old: Any, new: Any, path: str, ignored: set[str]) -> Iterator[str]:
    if isinstance(old, dict) and isinstance(new, dict):
        for key, value in old.items():
            if key in ignored or _VOLATILE.fullmatch(key):
                continue
            if key not in new:
                yield f"{path}.{key} is missing, was {value!r}"
            elif key == "manifest":
                yield from _compare(yaml.safe_load(value), yaml.safe_load(new[key]), f"{path}.{key}", ignored)
            elif key == "taskProblems":
                yield from _compare(_count_unplaced(value), _count_unplaced(new[key]), f"{path}.{key}", ignored)
            else:
                yield from _compare(value, new[key], f"{path}.{key}", ignored)
    elif isinstance(old, list) and isinstance(new, list) and old:
        by_key = dict(_with_keys(new))
        for key, item in _with_keys(old):
            if key in by_key:
                yield from _compare(item, by_key[key], f"{path}[{key}]", ignored)
            else:
                yield f"{path}[{key}] is missing"
    elif old != new:
        yield f"{path} was {old!r}, is {new!r}"


def _count_unplaced(messages: list[str]) -> int:
    return sum(map(int, _UNPLACED.findall("\n".join(messages))))


def _with_keys(items: list[Any]) -> Iterator[tuple[str, Any]]:
    """Pair each list item with its id or name, or with its position if it has no unique name."""
    names = [_find_name(item) for item in items]
    for position, (name, item) in enumerate(zip(names, items, strict=True)):
        yield name if name and names.count(name) == 1 else str(position), item


def _find_name(item: Any) -> str:
    if not isinstance(item, dict):
        return ""
    if name := item.get("id") or item.get("name"):
        return "/".join(filter(None, (item.get("namespace"), name)))
    return _find_name(item.get("record") or item.get("desired"))
