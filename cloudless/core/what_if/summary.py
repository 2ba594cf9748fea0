"""Summarize why a loss is a single point of failure, for `cluster what-if` and the doctor."""

from __future__ import annotations

from cloudless.core.problems.catalog import join_names
from cloudless.core.what_if.report import LOST, LossReport


def describe_damage(report: LossReport) -> str:
    """Describe the effects from which the cluster does not recover by itself, or return "" if there are none."""
    effects = [] if report.quorum.survives else ["the quorum is lost"]
    if report.unavailable_workloads:
        effects.append(f"no task of {join_names(report.unavailable_workloads)} can run")
    if lost := [f"{volume.namespace}/{volume.name}" for volume in report.volumes if volume.outcome == LOST]:
        effects.append(f"all data in {join_names(lost)} is lost")
    return "; ".join(effects)
