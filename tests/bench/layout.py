"""The headings, explanations and tables of tests/results/benchmarks.md.

Tables refer to figures by their names in tests/results/bench.json. A figure that is not listed in any table appears on
the page only if it has a goal. Each module in `tests.bench.sections` documents how it takes its measurements.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

from tests.bench.results import section_name


def figure_name(cell: str) -> str:
    """Return the name of the figure that a cell displays (see `Table`)."""
    return cell.removesuffix("%")


@dataclass(frozen=True, slots=True)
class Table:
    """A table on the page.

    Each row consists of a label followed by cells. A cell is a figure name, or an empty string for an empty cell. A
    percent sign after the name displays a ratio as a percentage. The optional `title` (a subheading) and `text` are
    printed above the table.
    """

    columns: tuple[str, ...]
    rows: tuple[tuple[str, ...], ...]
    text: str = ""
    title: str = ""

    def names(self) -> Iterator[str]:
        for _, *cells in self.rows:
            yield from map(figure_name, filter(None, cells))


@dataclass(frozen=True, slots=True)
class Layout:
    """A section of the page. `sections` lists the benchmark sections that supply its figures.

    `text` is printed before the tables, and `method` is printed after them. The goal of a regression check compares
    with an earlier release, and is listed only if it is missed.
    """

    sections: tuple[str, ...]
    title: str
    text: str = ""
    tables: tuple[Table, ...] = ()
    method: str = ""
    is_regression_check: bool = False

    def figures(self, result: dict[str, Any]) -> dict[str, dict[str, Any]]:
        """Return the figures from the listed benchmark sections, keyed by name."""
        sections = (section for key, section in result["sections"].items() if section_name(key) in self.sections)
        return {figure["name"]: figure for section in sections for figure in section["figures"]}


# fmt: off
LAYOUTS = (
    Layout(("starts",), "CPU cost of starting 100 containers",
        "The cluster has three coordinators and three nodes. The start is CPU-bound, and the performance page has its "
        "[duration](performance.md#comparison-with-docker-swarm).", (
        Table(("Processes", "CPU time"), (
            ("Docker", "docker"),
            ("The agents and their DNS servers", "agents"),
            ("The agents' `nft`, `ip` and `iptables` commands", "tools"),
            ("The coordinators", "coordinators"),
            ("The etcd members", "etcd"),
        )),
    ), is_regression_check=True),
    Layout(("growth",), "200 nodes and 5,000 tasks",
        "Three coordinators run 1,000 workloads with five replicas each. One process simulates all agents, whose "
        "tasks start immediately.", (
        Table(("Measurement", "Result"), (
            ("Time to apply all workloads and start their tasks", "start"),
            ("Memory used by the largest coordinator", "memory"),
            ("Mean CPU use of an idle coordinator", "idle"),
            ("Time to list all workloads", "list"),
            ("Time to preview the rollout of one workload", "plan"),
            ("Time to transfer leadership and then schedule a new workload", "takeover"),
        )),
    ), method="The first three rows were measured once."),
)
# fmt: on
