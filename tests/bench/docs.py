"""The page docs/reference/performance.md, made from the stored result and nothing else. Pure.

`python -m tests.bench.docs > docs/reference/performance.md` writes the page alone: only the plots need matplotlib.
A test holds the page in the repository to this, so that it never says what was not measured.
"""

from __future__ import annotations

import json
import sys
import textwrap
from collections.abc import Iterable, Iterator
from typing import Any

from tests.architecture.tree import ROOT
from tests.bench.layout import LAYOUTS, Layout, Table
from tests.bench.plots import PLOTS
from tests.bench.table import SIGNS, number

RESULT = ROOT / "docs/results/bench.json"
WIDTH = 120
_INTRODUCTION = """\
# Performance

Figures are medians or single measurements; the [stored results](../results/README.md) say which. Cluster and load
share one machine, so ratios (÷) say more than times. `✗≥0.6`: our goal of at least 0.6 is missed. `✓`: it is met.
`scripts/bench SECTION` measures on your machine.
"""


def page_of(result: dict[str, Any]) -> str:
    """Return the page as Markdown."""
    known = {name for layout in LAYOUTS for name in layout.sections}
    layouts = (*LAYOUTS, *(Layout((name,), name) for name in result["sections"] if name not in known))
    return "\n".join([_INTRODUCTION, *_facts(result), *(line for one in layouts for line in _section(one, result))])


def _facts(result: dict[str, Any]) -> Iterator[str]:
    machine, versions = result["machine"], result["versions"]
    yield f"Measured {result['date']}" + (", in a quick run: few and short rounds." if result["quick"] else ".")
    yield (
        f"{machine['cpus']} processors ({machine['cpu_model']}), {machine['memory_mb'] / 1024:.0f} GB, "
        f"{machine['system']}, Linux {machine['kernel']}; load before the run {machine['load_1min_at_start']}."
    )
    yield ", ".join(f"{name} {version}" for name, version in versions.items()) + "."
    yield ""


def _section(layout: Layout, result: dict[str, Any]) -> Iterator[str]:
    sections = [result["sections"][name] for name in layout.sections if name in result["sections"]]
    figures, plot = layout.figures(result), layout.sections[0]
    tables = () if result["quick"] else layout.tables  # their headings name the sizes of a full run
    shown = {name for table in tables for name in table.names()}
    rest = [one for name, one in figures.items() if name not in shown and (result["quick"] or one["met"] is False)]
    if not sections or not (tables or rest or any("failed" in section for section in sections)):
        return
    yield f"## {layout.title}"
    yield ""
    yield from _paragraph(layout.text)
    for section in sections:
        yield from _notes(section, result["date"])
    if plot in PLOTS and figures:
        yield f"![{PLOTS[plot].title}](../plots/{plot}.svg)"
        yield ""
    for table in tables:
        yield from _table(table, figures)
    yield from _list(rest)


def _paragraph(text: str) -> Iterator[str]:
    if text:
        yield textwrap.fill(text, WIDTH, break_on_hyphens=False, break_long_words=False)
        yield ""


def _notes(section: dict[str, Any], date: str) -> Iterator[str]:
    """Say what differs from the machine and the date at the top, and what went wrong."""
    other = section.get("other", [])
    if (own := section.get("date", date))[:10] != date[:10] or other:
        yield f"Measured {own} at commit {section['commit']}{', with ' if other else ''}{', '.join(other)}."
        yield ""
    if "failed" in section:
        yield f"Could not be measured: {section['failed']}"
        yield ""


def _table(table: Table, figures: dict[str, Any]) -> Iterator[str]:
    rows = [row for row in table.rows if figures.keys() & set(row[1:])]
    if rows:
        yield from _paragraph(table.text)
        yield from _head(*table.columns)
        for label, *names in rows:
            yield _row(label, *(_value(figures[name]) if name in figures else "" for name in names))
        yield ""


def _list(figures: Iterable[dict[str, Any]]) -> Iterator[str]:
    rows = [_row(figure["text"], _value(figure, figure["unit"])) for figure in figures]
    if rows:
        yield from (*_head("figure", "median"), *rows, "")


def _head(*columns: str) -> Iterator[str]:
    yield _row(*columns)
    yield f"|---|{'---:|' * (len(columns) - 1)}"


def _row(*cells: str) -> str:
    return f"| {' | '.join(cells)} |"


def _value(figure: dict[str, Any], unit: str = "") -> str:
    """Return `0.213 ✗≥0.5`: the median, and the goal if there is one."""
    goal = figure["bar"]
    judged = f"{'✓' if figure['met'] else '✗'}{SIGNS[goal['relation']]}{goal['value']:,g}" if goal else ""
    return " ".join(filter(None, (number(figure["median"]), unit, judged)))


if __name__ == "__main__":
    sys.stdout.write(page_of(json.loads(RESULT.read_text(encoding="utf-8"))))
