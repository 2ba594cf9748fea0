"""A whole cluster in kernel mode, as a browser outside of it finds it.

It is a fault scenario, and needs namespaces for its pytest as a whole: so it runs in one of its own.
"""

import pytest

from tests.faults.rig.collection import find_proofs, select
from tests.faults.rig.run import SPARE_S, run_proof
from tests.faults.services_fixtures import OUTSIDE_BUDGET_S

pytestmark = pytest.mark.integration


@pytest.mark.timeout(OUTSIDE_BUDGET_S + 2 * SPARE_S)
def test_a_browser_reaches_routes_through_three_nodes_and_tasks_ports_are_closed(tmp_path):
    (proof,) = select(find_proofs(), "63")
    result = run_proof(proof, tmp_path / "run")
    if result["outcome"] == "skipped":
        pytest.skip(result["reason"])
    assert result["outcome"] == "passed", (tmp_path / "run/pytest.log").read_text()
