"""Explain a route that no longer responds by the resource limit that one of its tasks has reached."""

from __future__ import annotations

from cloudless.core.state import Task

EXHAUSTED_SHARE = 0.9


def describe_exhausted_limit(task: Task, cpu_millicores: int, memory_bytes: int) -> str:
    """Return "" if the task's usage is below its limits or unknown."""
    limits, name = task.desired.spec.limits, f"{task.desired.namespace}/{task.desired.workload}"
    if 0 < EXHAUSTED_SHARE * limits.cpu_millicores <= cpu_millicores:
        return f"{name} has reached its CPU limit of {limits.cpu_millicores / 1000:g}"
    if 0 < EXHAUSTED_SHARE * limits.memory_mb * 2**20 <= memory_bytes:
        return f"{name} is near its memory limit of {limits.memory_mb} MiB"
    return ""
