"""Print doctor findings as human-readable text or as JSON or YAML."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from datetime import UTC, datetime
from typing import Any

import click

from cloudless.cli.options.client_options import Options
from cloudless.cli.output.formats import is_color_enabled, show_plain
from cloudless.cli.output.terminal import echo_lines
from cloudless.core.monitoring.cluster_problem import CRITICAL, ERROR
from cloudless.core.monitoring.doctor import Finding, Severity, has_trouble
from cloudless.core.text.control_characters import escape_controls

_COLORS = {CRITICAL: "red", ERROR: "red", "warning": "yellow", "note": "cyan"}
_LABELS = tuple(_COLORS)
_WIDTH = max(map(len, _COLORS)) + 1


def show_findings(options: Options, findings: Sequence[Finding], sources: Sequence[str]) -> None:
    """Print the findings in the selected output format. `sources` lists what was inspected."""
    if options.output in ("json", "yaml"):
        return show_plain(options, findings_to_dict(findings, sources))
    if options.output == "name":
        if findings:
            echo_lines("\n".join(f"finding/{finding.code}" for finding in findings))
        return
    for group in _group_findings(findings):
        _print_group(options, group)
    click.echo(f"checked {', '.join(sources)}: {summarize_findings(findings)}", err=True)
    if not has_trouble(tuple(findings)) and any(_get_severity_label(f) in (CRITICAL, ERROR) for f in findings):
        click.echo("these problems cause exit code 1 only with --strict", err=True)
    return None


def _get_severity_label(finding: Finding) -> str:
    """Return the severity in the terms of `cloudless status`. A finding is never less severe than its problem."""
    if finding.severity is not Severity.NOTE and finding.problem_severity in (CRITICAL, ERROR):
        return finding.problem_severity
    return ERROR if finding.severity is Severity.TROUBLE else finding.severity.value


def _group_findings(findings: Sequence[Finding]) -> list[list[Finding]]:
    """Group the findings as `cloudless status` groups their problems. Each group starts with its root cause."""
    groups: dict[str | int, list[Finding]] = {}
    for index, finding in enumerate(findings):
        groups.setdefault((finding.problem and finding.problem.group) or index, []).append(finding)
    ordered = (sorted(group, key=lambda finding: finding.problem_id != root) for root, group in groups.items())
    return sorted(ordered, key=lambda group: (_is_silenced(group[0]), _LABELS.index(_get_group_label(group))))


def _is_silenced(finding: Finding) -> bool:
    return bool(finding.problem and finding.problem.silenced_until_ms)


def _get_group_label(group: Sequence[Finding]) -> str:
    return min(map(_get_severity_label, group), key=_LABELS.index)


def _print_group(options: Options, group: Sequence[Finding]) -> None:
    root, *consequences = group
    severity, indent = _get_group_label(group), " " * _WIDTH
    head = f"{severity:<{_WIDTH}}"
    label_text = click.style(head, fg=_COLORS[severity], bold=True) if is_color_enabled(options) else head
    click.echo(f"{label_text}{root.says}  [{root.code}]")
    for line in _list_details(root):
        click.echo(indent + line)
    if root.problem:
        click.echo(f"{indent}problem ID: {escape_controls(root.problem_id)}")
    for finding in consequences:
        click.echo(f"{indent}also: {finding.says}  [{finding.code}]")
        for line in _list_details(finding):
            if line not in _list_details(root):
                click.echo(f"{indent}      {line}")
    click.echo()


def _list_details(finding: Finding) -> Iterator[str]:
    if (problem := finding.problem) and problem.silenced_until_ms:
        until = datetime.fromtimestamp(problem.silenced_until_ms / 1000, UTC)
        user = f" by {problem.silenced_by}" if problem.silenced_by else ""
        yield escape_controls(f"silenced{user} until {until:%Y-%m-%d %H:%M} UTC: {problem.silence_reason}")
    yield from (f"seen: {text}" for text in finding.evidence)
    yield f"fix: {finding.cure}"


def summarize_findings(findings: Sequence[Finding]) -> str:
    counted = Counter(map(_get_group_label, _group_findings(findings)))
    counts = [f"{counted[label]} {label}{'s' * (counted[label] > 1 and label != CRITICAL)}" for label in _COLORS]
    return ", ".join(count for count in counts if not count.startswith("0 ")) or "no problems found"


def findings_to_dict(findings: Sequence[Finding], sources: Sequence[str]) -> dict[str, Any]:
    return {
        "healthy": not has_trouble(tuple(findings)),
        "lookedAt": list(sources),
        "findings": [
            {
                "code": finding.code,
                "severity": finding.severity.value,
                "subject": finding.subject,
                "says": finding.says,
                "evidence": list(finding.evidence),
                "cure": finding.cure,
                "problemId": finding.problem_id,
            }
            for finding in findings
        ],
    }
