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
SCORES = ROOT / "docs/results/site.json"
_START = "<!-- `scripts/bench --write-docs` generates this list. -->\n"
_END = "<!-- End of the generated list. -->\n"
_INCIDENTS = {
    "slow-start": "A good release needs 20 seconds to start",
    "crash": "A bad release of a service without volumes crashes",
    "power-cut": "The database's server loses power, with automatic failover but no streamed log",
    "reboot-all": "All three servers reboot in turn, with automatic failover",
    "upgrade": "cloudless is upgraded",
}
_HEADLINES = (
    ("deploy", "A one-line code change is built and running in {change_medium_cloudless}."),
    ("deploy", "The command returns after {command_medium_cloudless}."),
    ("memory", "An idle agent uses {agent_idle_tls} of memory, not counting Docker, a coordinator or etcd."),
)


def write_readme(result: Result) -> None:
    scores = json.loads(SCORES.read_text(encoding="utf-8"))
    README.write_text(update_readme(README.read_text(encoding="utf-8"), result, scores), encoding="utf-8")


def update_readme(readme: str, result: Result, scores: dict[str, Any]) -> str:
    """Replace the block between the README's markers. Anything that was not measured is omitted."""
    table = "\n".join(_format_scores(scores))
    text = textwrap.fill(
        " ".join([*_format_streaming(scores), *_format_headlines(result)]), WIDTH, break_on_hyphens=False
    )
    before, _, rest = readme.partition(_START)
    return f"{before}{_START}\n{table}\n\n{text}\n\n{rest[rest.index(_END) :]}"


def _format_scores(scores: dict[str, Any]) -> Iterator[str]:
    yield "| Incident | Time with failing requests | Acknowledged writes lost |"
    yield "|---|--:|--:|"
    for name, incident in _INCIDENTS.items():
        if name not in scores:
            continue
        score = scores[name]["score"]
        warning = " (**goal missed**)" if score["missed_goals"] else ""
        failing = "unknown" if score["failed_s"] is None else f"{score['failed_s']} s"
        lost = "unknown" if score["lost_writes"] is None else "{lost_writes} of {acknowledged_writes}".format_map(score)
        yield f"| {incident}{warning} | {failing} | {lost} |"


def _format_streaming(scores: dict[str, Any]) -> Iterator[str]:
    score = scores.get("pg-power-cuts", {}).get("score", {})
    if score.get("lost_s") is not None:
        warning = " (**goal missed**)" if score["missed_goals"] else ""
        yield f"With PostgreSQL's log streamed, the power cuts lost at most {score['lost_s']} s of commits{warning}."


def _format_headlines(result: Result) -> Iterator[str]:
    sections = result["sections"]
    for name, template in _HEADLINES:
        figures = (figure for key in sections if section_name(key) == name for figure in sections[key]["figures"])
        values = {figure["name"]: format_quantity(figure["median"], figure["unit"]) for figure in figures}
        if values.keys() >= set(re.findall(r"\{(\w+)\}", template)):
            yield template.format_map(values)
