"""Check that there are no import cycles, so that modules can be read in dependency order.

Imports inside functions and type-only imports count too, because they only hide a cycle.
"""

from __future__ import annotations

from graphlib import CycleError, TopologicalSorter

import grimp
import pytest


@pytest.mark.extended
def test_no_modules_import_each_other_in_a_circle() -> None:
    graph = grimp.build_graph("cloudless", cache_dir=None)
    imports = {module: graph.find_modules_directly_imported_by(module) for module in sorted(graph.modules)}
    try:
        TopologicalSorter(imports).prepare()
    except CycleError as error:
        # Each module is imported by the one after it.
        raise AssertionError("a cycle of imports: " + " <- ".join(error.args[1])) from None
