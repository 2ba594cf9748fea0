"""Generate docs/reference/faults.md from the fault catalog, the tests and their stored results.

The page has one row per fault. The stored results list the tests for each row and all of their measurements.
The invariants that are checked after every fault are defined in `rig.oracles`.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable

from tests.architecture.tree import ROOT
from tests.faults.catalogue import FAULTS, Fault
from tests.faults.rig.collection import Proof
from tests.faults.rig.results import Result, read_results
from tests.faults.scorecard import report

PAGE = "docs/reference/faults.md"
RESULTS = "docs/results/faults.json"

_HEAD = """\
# Fault tolerance

This page lists the faults that a cloudless cluster is tested against, and what you can expect when each fault occurs.
The [site scorecard](#site-scorecard) shows what the visitors of a web application experience.

To reproduce a fault, check out the repository and pass the fault's number to `scripts/faults`. For example, the
following command tests fault 11, in which the host of the leading coordinator is isolated from the network:

```sh
scripts/faults --only 11
```

The `--only` option also accepts part of a test name.

## How to read the tables

Each fault is covered by at least one test. The test injects the fault into a real cluster while clients send read and
write requests. A test passes only if all of the following conditions hold:

- The cluster recovers within the time limit of the test.
- No acknowledged write is lost.
- All coordinators agree on the cluster state.
- Tasks that are unrelated to the fault keep running undisturbed.

A fault can briefly stop the cluster from acknowledging writes. The column "Longest write pause" shows the longest such
interruption that the tests measured on a small shared machine. An empty cell means that the pause was not measured.

The file [faults.json](../results/faults.json) lists each fault test, the date when it ran and the values that it
measured.
"""
_TABLE_HEAD = "| # | Fault | What happens | Longest write pause |\n|--:|---|---|---|\n"


def render(proofs: Iterable[Proof]) -> str:
    """Return the page as Markdown."""
    by_test = {result["test"]: result for result in read_results(ROOT / RESULTS)}
    tests = list(proofs)
    parts = [_HEAD]
    for group, faults in itertools.groupby(FAULTS, key=lambda fault: fault.group):
        parts.append(f"\n## {group}\n\n{_TABLE_HEAD}")
        for fault in faults:
            names = [proof.test for proof in tests if fault.number in proof.scenario.numbers]
            parts.append(_row(fault, [by_test.get(name) for name in names]))
    parts.append(report.render_section(report.read_scores(ROOT / report.RESULTS)))
    return "".join(parts)


def _row(fault: Fault, results: list[Result | None]) -> str:
    """Format the table row for a fault, with the longest write pause that any of its tests measured."""
    gaps = [result["figures"]["gap_s"] for result in results if result and "gap_s" in result["figures"]]
    behavior = " ".join([fault.promise, *_warnings(fault, results)])
    pause = f"Writes paused for up to {max(gaps):g} s." if gaps else ""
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
