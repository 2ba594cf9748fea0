"""Recognize common errors in the output of a failing workload, because only that output shows why an application fails.

A problem gets a fixed description or the name of an exception class. The whole line could send secrets or personal data
to a chat service.
"""

from __future__ import annotations

import re

from cloudless.core.model.network.service_fault import (
    APPLICATION_ERROR,
    INVALID_RESPONSE,
    MISSING_CONTENT,
    TIMEOUT,
    UNREACHABLE,
)
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.network.route_health.page_defects import PAGE_DEFECTS
from cloudless.core.state import Task, View

TASKS_MAX = 4
CRASH_KINDS = ("workload-crash-looping", "workload-failed", "workload-restarting")
_ROUTE_REASONS = PAGE_DEFECTS | {APPLICATION_ERROR, INVALID_RESPONSE, MISSING_CONTENT, TIMEOUT, UNREACHABLE}
_PATTERNS = {
    "a full disk": r"no space left|\benospc\b|disk is full|disk quota exceeded",
    "a read-only file system or database": r"read-?only (file ?system|database|transaction)|read only replica",
    "corrupted data": r"is corrupt|image is malformed|not a database|invalid (page|checkpoint)|incorrect checksum",
    "a Redis server that has reached maxmemory": r"command not allowed when used memory",
    "too little memory": r"out ?of ?memory|memoryerror|cannot allocate memory|allowed memory size",
    "too many open files": r"too many open files|\bemfile\b",
    "too many connections": r"too many (clients|connections)|remaining connection slots|max number of clients",
    "a process limit such as pids_limit": r"can(no|')t (fork|start new thread)|reached pm\.max_children",
    "rejected credentials": r"authentication failed|access denied for user|\bwrongpass\b|\bnoauth\b",
    "a database lock": r"database is locked|lock (wait )?timeout|deadlock (detected|found)",
    "a missing database, table or column": r"(relation|column|table|database) \S{1,200} does(n't| not) exist"
    r"|no such (table|column)|unknown (column|database)",
    "a syntax error in its code or configuration": r"(syntax|parser?|(json|toml)decode|scanner|parsing) ?error"
    r"|unknown directive|(invalid|bad) config|\[emerg\].{0,80}unexpected",
    "an exhausted sequence or integer column": r"maximum value of sequence|(integer|int) out of range"
    r"|out of range value for column",
    "a violated database constraint": r"violates [\w -]{1,20} constraint|constraint failed|duplicate entry",
    "a slow database query": r"statement timeout|maximum statement execution time",
    "data of another database version": r"files are incompatible|can't handle rdb format|unsupported redo log",
    "a leftover PID or lock file": r"(pid|lock) ?file.{0,200}(exists|stale)|stale (pid|lock)|already running.{0,99}pid",
    "a port that is already in use": r"address already in use|\beaddrinuse\b",
    "a missing environment variable": r"environment variable.{0,80}(not set|missing|required)|unbound variable",
    "an expired token or license": r"(token|licen[cs]e|api key) (has |is )?expired",
    "a crashed worker process": r"\bsig(segv|bus|abrt)\b|segmentation fault|core dumped",
    "a failed DNS lookup": r"name or service not known|failure in name resolution|translate host name|no such host"
    r"|\benotfound\b|\beai_again\b|host not found",
    "a rejected certificate": r"certificate verify failed|certificate has expired|signed by unknown authority",
    "missing permissions": r"permission denied|\beacces\b",
    "a refused connection": r"connection refused|\beconnrefused\b",
    "an unreachable host": r"no route to host|network is unreachable|connection timed out|\betimedout\b",
    "a missing file or module": r"no such file|\benoent\b|no module named|cannot find module",
}
"""An earlier error is more specific, and often causes the later ones."""
_CLIENT_DISCONNECTS = ("BrokenPipeError", "ConnectionResetError", "ClientAbortException")
_EXCEPTION = re.compile(r"^(?:[a-z]\w{0,30}\.){0,8}([A-Z][A-Za-z]{1,40}(?:Error|Exception)): ", re.MULTILINE)


def classify_output(output: str) -> str:
    """Describe the most specific error in a program's output, or return ""."""
    lowered = output.lower()
    known = (description for description, pattern in _PATTERNS.items() if re.search(pattern, lowered))
    exceptions = [name for name in _EXCEPTION.findall(output) if name not in _CLIENT_DISCONNECTS]
    return next(known, f"the exception {exceptions[-1]}" if exceptions else "")


def select_tasks(view: View, problem: ClusterProblem) -> list[Task]:
    """Return one task of the failing workload, and for failing requests also one task of each dependency."""
    name, is_crash = problem.subject.partition("/")[2], problem.kind in CRASH_KINDS
    fails_requests = problem.kind == "route-failing" and problem.reason in _ROUTE_REASONS
    workload = view.workloads.get((problem.namespace, name))
    if workload is None or not (is_crash or fails_requests):
        return []
    selected = []
    for other in (name, *(after.workload for after in workload.record.spec.after if fails_requests)):
        tasks = (view.tasks[task_id] for task_id in sorted(view.tasks_of(problem.namespace, other)))
        started = [task for task in tasks if task.observed and (task.active or task.id in problem.tasks)]
        selected += sorted(started, key=lambda task: task.id not in problem.tasks)[:1]
    return selected[:TASKS_MAX]
