"""Explain a route that no longer responds by the resource limit that one of its tasks has reached.

This needs only the current usage, so it works within seconds. A slow route has minutes of readings, which
`slow_routes.shortages` evaluates.
"""

from __future__ import annotations

from cloudless.core.state import Task

EXHAUSTED_SHARE = 0.9


def describe_exhausted_limit(task: Task, cpu_millicores: int, memory_bytes: int) -> str:
    """Return "" if the task's usage is below its limits or unknown."""
    limits, name = task.desired.spec.limits, f"{task.desired.namespace}/{task.desired.workload}"
    if is_exhausted(cpu_millicores, limits.cpu_millicores):
        return describe_cpu_limit(name, limits.cpu_millicores)
    if is_exhausted(memory_bytes, limits.memory_mb * 2**20):
        return describe_memory_limit(name, limits.memory_mb)
    return ""


def is_exhausted(usage: float, limit: float) -> bool:
    return 0 < EXHAUSTED_SHARE * limit <= usage


def describe_cpu_limit(name: str, limit_millicores: int) -> str:
    return f"{name} has reached its CPU limit of {limit_millicores / 1000:g}"


def describe_memory_limit(name: str, limit_mb: int) -> str:
    return f"{name} is near its memory limit of {limit_mb} MB"
