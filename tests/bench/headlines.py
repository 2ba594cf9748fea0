"""Generate the block of README.md that shows the main results of the site scorecard and the benchmarks."""

from __future__ import annotations

import fnmatch
import json
import math
import re
import textwrap
from collections.abc import Iterator
from typing import Any

from tests.architecture.tree import ROOT
from tests.bench.docs import WIDTH, format_quantity
from tests.bench.results import Result, section_name

README = ROOT / "README.md"
SCORES = ROOT / "tests/results/site.json"
_START = "<!-- `scripts/bench --write-docs` generates this list. -->\n"
_END = "<!-- End of the generated list. -->\n"
_INCIDENTS = {
    "A good or bad release of a service without volumes": (
        "slow-start*",
        "crash*",
        "late-crash",
        "unhealthy",
        "server-error",
        "wrong-*",
        "missing-image",
        "same-tag",
    ),
    "A good or bad release of a service with a volume": ("release-?", "failed-release-?", "db-variable-?", "uploads*"),
    "cloudless is upgraded": ("upgrade*",),
    "Servers reboot": ("reboot*", "dns-reboot-all"),
    "The database's server loses power": ("power-cut", "dns-power-cut"),
    "A server's disk, Docker, agent or tunnel fails": (
        "disk-*",
        "docker-*",
        "agent-down",
        "system-hang",
        "tunnel-blocked",
    ),
}
"""The README's incidents, with patterns for the scorecard's rows that each one summarizes."""
_POSTGRESQL_LOSSES = {
    "pg-power-cuts": "With its streamed log, PostgreSQL lost at most {} s of commits in a failover.",
    "pg-server-lost": "After the loss of its only server, its backups lacked the last {} s.",
}
_HEADLINES = (
    (
        "deploy",
        "A one-line code change is built and running in {change_medium_cloudless}, compared with "
        "{change_medium_compose} for Docker Compose on the build host.",
    ),
    (
        "deploy",
        "The command also observes the new containers, and returns after {command_medium_cloudless} instead of "
        "{command_medium_compose}.",
    ),
    ("deploy", "The visitors of an HTTPS route see the change after {route_medium_cloudless}."),
    ("memory", "An idle agent uses {agent_idle_tls} of memory, not counting Docker, a coordinator or etcd."),
)
_NOTICEABLE_WAIT_S = 1


def write_readme(result: Result) -> None:
    scores = json.loads(SCORES.read_text(encoding="utf-8"))
    README.write_text(update_readme(README.read_text(encoding="utf-8"), result, scores), encoding="utf-8")


def update_readme(readme: str, result: Result, scores: dict[str, Any]) -> str:
    """Replace the block between the README's markers. Anything that was not measured is omitted."""
    table = "\n".join(_format_scores(scores))
    sentences = [*_format_postgresql_losses(scores), *_format_headlines(result)]
    text = textwrap.fill(" ".join(sentences), WIDTH, break_on_hyphens=False)
    before, _, rest = readme.partition(_START)
    return f"{before}{_START}\n{table}\n\n{text}\n\n{rest[rest.index(_END) :]}"


def _format_scores(scores: dict[str, Any]) -> Iterator[str]:
    yield "| Incident | Scenarios | Typical | Worst | Most acknowledged writes lost |"
    yield "|---|--:|---|---|--:|"
    for incident, patterns in _INCIDENTS.items():
        names = {name for pattern in patterns for name in fnmatch.filter(scores, pattern)}
        if names:
            yield _format_incident(incident, [scores[name]["score"] for name in sorted(names)])


def _format_incident(incident: str, scores: list[dict[str, Any]]) -> str:
    """Format one row. The typical result is the median, or the worse one of the two in the middle."""
    ranked = sorted(scores, key=_measure_outage)
    typical = _format_outage(ranked[len(ranked) // 2])
    worst = _format_outage(ranked[-1])
    warning = " (**goal missed**)" if any(score["missed_goals"] for score in scores) else ""
    return f"| {incident}{warning} | {len(scores)} | {typical} | {worst} | {_format_loss(scores)} |"


def _measure_outage(score: dict[str, Any]) -> tuple[float, float]:
    """Return the seconds with errors and the longest wait. A scenario without a result counts as the worst."""
    if score["failed_s"] is None:
        return math.inf, math.inf
    return score["failed_s"], score.get("longest_wait_s") or score["longest_gap_s"] or 0


def _format_outage(score: dict[str, Any]) -> str:
    failed_s, wait_s = _measure_outage(score)
    if failed_s == math.inf:
        return "unknown"
    if score["failed_requests"]:
        return f"Errors for {failed_s} s"
    return f"No errors, a wait of {wait_s} s" if wait_s >= _NOTICEABLE_WAIT_S else "No errors"


def _format_loss(scores: list[dict[str, Any]]) -> str:
    if any(score["lost_writes"] is None for score in scores):
        return "unknown"
    worst = max(scores, key=lambda score: score["lost_writes"])
    return f"{worst['lost_writes']} of {worst['acknowledged_writes']}" if worst["lost_writes"] else "0"


def _format_postgresql_losses(scores: dict[str, Any]) -> Iterator[str]:
    for name, template in _POSTGRESQL_LOSSES.items():
        if name in scores and scores[name]["score"]["notes"]:  # Only a completed row has notes.
            yield template.format(scores[name]["score"]["lost_s"])


def _format_headlines(result: Result) -> Iterator[str]:
    sections = result["sections"]
    for name, template in _HEADLINES:
        figures = (figure for key in sections if section_name(key) == name for figure in sections[key]["figures"])
        values = {figure["name"]: format_quantity(figure["median"], figure["unit"]) for figure in figures}
        if values.keys() >= set(re.findall(r"\{(\w+)\}", template)):
            yield template.format_map(values)
