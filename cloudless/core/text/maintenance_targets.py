"""Name the target of a maintenance switch, which is a whole namespace if `workload` is empty."""

from __future__ import annotations


def format_target(namespace: str, workload: str) -> str:
    """Return the argument of `ingress maintenance`. A name without a slash is always a project there."""
    return f"{namespace}/{workload}" if workload else namespace


def describe_target(namespace: str, workload: str) -> str:
    return f"{'workload' if workload else 'project'} {format_target(namespace, workload)}"


def format_off_command(namespace: str, workload: str) -> str:
    return f"cloudless ingress maintenance off {format_target(namespace, workload)}"
