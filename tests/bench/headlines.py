"""Generate the block of README.md that shows the main results of the site scorecard and the benchmarks."""

from __future__ import annotations

import json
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
    "slow-start": ("A release of a service without volumes", 3),
    "release-1": ("A release of a service with a volume", 1),
    "crash": ("A bad release of a service without volumes is rolled back", 3),
    "failed-release-1": ("A bad release of a service with a volume is rolled back", 1),
    "reboot-all": ("All servers reboot in turn", 3),
    "upgrade": ("cloudless is upgraded", 3),
    "pg-power-cuts": ("PostgreSQL's server loses power", 3),
    "pg-server-lost": ("PostgreSQL's only server is lost", 1),
}
"""The scorecard's rows for the default settings, with their descriptions and numbers of servers."""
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
    text = textwrap.fill(" ".join(_format_headlines(result)), WIDTH, break_on_hyphens=False)
    before, _, rest = readme.partition(_START)
    return f"{before}{_START}\n{table}\n\n{text}\n\n{rest[rest.index(_END) :]}"


def _format_scores(scores: dict[str, Any]) -> Iterator[str]:
    yield "| Incident | Servers | What visitors see | Acknowledged writes lost |"
    yield "|---|--:|---|--:|"
    for name, (incident, server_count) in _INCIDENTS.items():
        if name not in scores:
            continue
        score = scores[name]["score"]
        warning = " (**goal missed**)" if score["missed_goals"] else ""
        yield f"| {incident}{warning} | {server_count} | {_format_outage(name, score)} | {_format_loss(name, score)} |"


def _format_outage(name: str, score: dict[str, Any]) -> str:
    if name == "pg-server-lost":
        return "An outage until you restore the backups"
    # `pg-power-cuts` stores the range of its outages only in its note.
    if outages := re.search(r"returned after [\d.]+ to ([\d.]+) s", " ".join(score["notes"])):
        return f"An outage of up to {outages[1]} s"
    if score["failed_s"] is None:
        return "unknown"
    if score["failed_requests"]:
        return f"Errors for {score['failed_s']} s"
    wait_s = score.get("longest_wait_s") or 0
    return f"No errors, but a wait of up to {wait_s} s" if wait_s >= _NOTICEABLE_WAIT_S else "No errors"


def _format_loss(name: str, score: dict[str, Any]) -> str:
    """Format the number of lost writes, or the time span that a completed PostgreSQL row records instead."""
    if score["lost_writes"] is not None:
        return f"{score['lost_writes']} of {score['acknowledged_writes']}"
    return f"The last {score['lost_s']} s" if name.startswith("pg-") and score["notes"] else "unknown"


def _format_headlines(result: Result) -> Iterator[str]:
    sections = result["sections"]
    for name, template in _HEADLINES:
        figures = (figure for key in sections if section_name(key) == name for figure in sections[key]["figures"])
        values = {figure["name"]: format_quantity(figure["median"], figure["unit"]) for figure in figures}
        if values.keys() >= set(re.findall(r"\{(\w+)\}", template)):
            yield template.format_map(values)
