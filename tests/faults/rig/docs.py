"""Generate tests/results/faults.md from the fault catalog, the tests and their stored results.

The page has one row per fault. The stored results list the tests for each row and all of their measurements.
The invariants that are checked after every fault are defined in `rig.oracles`.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable

from tests.architecture.tree import ROOT
from tests.faults.apps import report as apps_report
from tests.faults.catalogue import FAULTS, Fault
from tests.faults.rig.collection import Proof
from tests.faults.rig.results import Result, read_results
from tests.faults.scorecard import report

PAGE = "tests/results/faults.md"
RESULTS = "tests/results/faults.json"

_HEAD = """\
# Fault tolerance

The site scorecard shows what the visitors of a web application experience during releases, failures and maintenance.
[Real applications](#real-applications) shows whether programs such as WordPress and RabbitMQ keep their data.
The [fault tests](#fault-tests) list what you can expect from the cluster after each kind of fault.
"""
_FAULT_TESTS = """
## Fault tests

Each test injects a fault into a real cluster while clients read and write. It passes only if the cluster recovers in
time, no acknowledged write to the cluster state is lost, all coordinators agree, and unrelated tasks keep running.

"Longest write pause" is the longest time in which the cluster acknowledged no write. An empty cell means that it
was not measured. [faults.json](faults.json) has all dates and measurements.

To reproduce a fault in a clone of the repository, pass its number or a part of its test's name:

```sh
scripts/faults --only 11
```
"""
_TABLE_HEAD = "| # | Fault | What happens | Longest write pause |\n|--:|---|---|--:|\n"


def render(proofs: Iterable[Proof]) -> str:
    """Return the page as Markdown."""
    by_test = {result["test"]: result for result in read_results(ROOT / RESULTS)}
    tests = list(proofs)
    site = report.render_section(report.read_scores(ROOT / report.RESULTS))
    applications = apps_report.render_section(report.read_scores(ROOT / apps_report.RESULTS))
    parts = [_HEAD, site, applications, _FAULT_TESTS]
    for group, faults in itertools.groupby(FAULTS, key=lambda fault: fault.group):
        parts.append(f"\n### {group}\n\n{_TABLE_HEAD}")
        for fault in faults:
            names = [proof.test for proof in tests if fault.number in proof.scenario.numbers]
            parts.append(_row(fault, [by_test.get(name) for name in names]))
    return "".join(parts)


def _row(fault: Fault, results: list[Result | None]) -> str:
    """Format the table row for a fault, with the longest write pause that any of its tests measured."""
    gaps = [result["figures"]["gap_s"] for result in results if result and "gap_s" in result["figures"]]
    behavior = " ".join([fault.promise, *_warnings(fault, results)])
    pause = f"{max(gaps):g} s" if gaps else ""
    return f"| {fault.number} | {fault.what} | {behavior} | {pause} |\n"


def _warnings(fault: Fault, results: list[Result | None]) -> Iterable[str]:
    """Yield a bold warning if the fault is untested, and another for each test that did not pass."""
    if fault.waiting_for:
        yield f"**This fault is not tested yet, because the test requires {fault.waiting_for}.**"
    elif not results or None in results:
        yield "**This fault is not tested.**"
    for result in results:
        if result and result["outcome"] != "passed":
            yield f"**Test {result['outcome']}: {result['reason'].partition(chr(10))[0]}**"
