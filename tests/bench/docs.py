"""Generate the performance page for users and the benchmark report for contributors from the stored results.

`scripts/bench --redraw` writes both, and a test compares the committed pages with this output.
"""

from __future__ import annotations

import textwrap
from collections.abc import Iterable, Iterator
from typing import Any

from tests.architecture.tree import ROOT
from tests.bench.layout import LAYOUTS, Layout, Table, figure_name
from tests.bench.results import Result, section_name
from tests.bench.summary import SUMMARY
from tests.bench.table import number

RESULT = ROOT / "tests/results/bench.json"
WIDTH = 120
_INTRODUCTION = """\
# Performance

This page shows how fast cloudless is and how much memory it uses in a small cluster. For the downtime that visitors see
during releases and failures, see the [site scorecard](faults.md#site-scorecard). The cost of
[held requests](README.md#held-requests) is measured separately.

All hosts of a benchmark share one [test machine](#test-environment) and compete for its CPUs, so comparisons are more
meaningful than absolute times. The network has no latency unless stated. Repeated measurements show the median.
"""
_REPORT_INTRODUCTION = """\
# Benchmark report

This generated report adds the project's goals, CPU costs and a large cluster to the
[performance page](performance.md), and comes from the same
[test environment](performance.md#test-environment). Repeated measurements show the median.
"""
_ENVIRONMENT = """\
## Test environment

The figures in this manual come from several virtual machines, each with 2 CPUs, 24 GB of memory and Debian 12. Their
AMD EPYC and Intel Xeon processors differ in speed. A result and its baseline always come from the same machine, but
times from different benchmarks are not comparable. Each figure is from the latest run of its benchmark, which can
predate this release. The [stored results](README.md) record the processor, versions and date of each run.

The [benchmark report](benchmarks.md) adds results for a large cluster. To repeat the measurements, check the
[requirements](README.md#run-the-benchmarks) and run this command in a clone of the repository:

```sh
scripts/bench {sections}
```
"""
"""The manual's only description of the test machines. A test compares it with the stored results."""
_UNIT_FORMATS = {"": "{}", "1/s": "{} per second", "ratio": "{}", "% of a processor": "{}% of one CPU"}
"""Display formats for units in the stored results. Any other unit is printed unchanged after the number."""


def page_of(result: Result) -> str:
    """Return tests/results/performance.md."""
    sections = (line for layout in SUMMARY for line in _section(layout, result))
    names = sorted({name for layout in SUMMARY for name in layout.sections})
    return "\n".join([_INTRODUCTION, *sections, _ENVIRONMENT.format(sections=" ".join(names))])


def report_of(result: Result) -> str:
    """Return tests/results/benchmarks.md."""
    placed = {name for layout in LAYOUTS for name in layout.sections}
    unplaced = sorted({section_name(key) for key in result["sections"]} - placed)
    layouts = (*LAYOUTS, *(Layout((name,), name) for name in unplaced))
    lines = [
        _REPORT_INTRODUCTION,
        *_goals("Missed goals", layouts, result, met=False),
        *(line for layout in layouts for line in _section(layout, result)),
        *_goals("Goals that are met", layouts, result, met=True),
        *_failures(result),
    ]
    return "\n".join(lines)


def _section(layout: Layout, result: Result) -> Iterator[str]:
    figures = layout.figures(result)
    tables = [line for table in layout.tables for line in _table(table, figures)]
    if not tables:
        return
    yield from (f"## {layout.title}", "")
    yield from _paragraph(layout.text)
    yield from tables
    yield from _paragraph(layout.method)


def _goals(title: str, layouts: Iterable[Layout], result: Result, *, met: bool) -> Iterator[str]:
    """List the goals that are met or missed. No other part of the page shows goals."""
    rows = [
        _row(
            _capitalize(figure["text"]),
            f"`{layout.sections[0]}`",
            _format_result(layout, figure),
            *(_format_goal(figure, limit) for limit in ("value", "stretch")),
        )
        for layout in layouts
        for figure in layout.figures(result).values()
        if figure["met"] is met and not (met and layout.is_regression_check)
    ]
    yield from (f"## {title}", "")
    yield from (*_head("Measurement", "Benchmark", "Result", "Goal", "Stretch goal"), *rows) if rows else ["None."]
    yield ""


def _format_result(layout: Layout, figure: dict[str, Any]) -> str:
    """Format the result of a goal, or link to the performance page if that page shows the figure."""
    for summary in SUMMARY:
        shown = {name for table in summary.tables for name in table.names()}
        if layout.sections[0] in summary.sections and figure["name"] in shown:
            return f"[{summary.title}](performance.md#{summary.title.lower().replace(' ', '-')})"
    return format_quantity(figure["median"], figure["unit"])


def _capitalize(text: str) -> str:
    return text if text.startswith(("etcd", "cloudless", "gRPC")) else text[0].upper() + text[1:]


def _failures(result: Result) -> Iterator[str]:
    for key, section in result["sections"].items():
        if "failed" in section:
            yield from _paragraph(f"The benchmark `{key}` could not be measured: {section['failed']}")


def _paragraph(text: str) -> Iterator[str]:
    """Wrap `text` to the page width. A blank line in `text` starts a new paragraph."""
    for paragraph in filter(None, text.split("\n\n")):
        yield textwrap.fill(paragraph, WIDTH, break_on_hyphens=False, break_long_words=False)
        yield ""


def _table(table: Table, figures: dict[str, Any]) -> Iterator[str]:
    rows = [row for row in table.rows if figures.keys() & set(map(figure_name, row[1:]))]
    if rows:
        if table.title:
            yield from (f"### {table.title}", "")
        yield from _paragraph(table.text)
        yield from _head(*table.columns)
        for label, *templates in rows:
            cells = [_cell(template, figures) for template in templates]
            yield _row(label, *cells, *[""] * (len(table.columns) - 1 - len(cells)))
        yield ""


def _head(*columns: str) -> Iterator[str]:
    yield _row(*columns)
    yield f"|---|{'---:|' * (len(columns) - 1)}"


def _row(*cells: str) -> str:
    return f"| {' | '.join(cells)} |"


def _cell(template: str, figures: dict[str, Any]) -> str:
    """Format the figure of a cell (see `Table`). The cell is empty if its figure was not measured."""
    figure = figures.get(figure_name(template))
    if figure is None:
        return ""
    if template.endswith("%"):
        return f"{number(100 * figure['median'])}%"
    return format_quantity(figure["median"], figure["unit"])


def format_quantity(value: float, unit: str) -> str:
    """Format a number with its unit: `2,000 per second`."""
    return _UNIT_FORMATS.get(unit, f"{{}} {unit}").format(number(value))


def _format_goal(figure: dict[str, Any], limit: str) -> str:
    """Format the required or the stretch limit of a goal: `at most 3 ms`."""
    goal = figure["bar"]
    if limit not in goal:
        return ""
    relation = "" if (goal["relation"], goal[limit]) == ("at_most", 0) else f"{goal['relation'].replace('_', ' ')} "
    return relation + format_quantity(goal[limit], figure["unit"])
