"""`apply` and `scale` print a warning once, before they send the change."""

import pytest
from click.testing import CliRunner

from cloudless.cli.main import cli
from cloudless.client.transport import rpc_catalog
from cloudless.errors import Conflict
from cloudless.rpc.v1 import workload_pb2
from tests.unit.cli.scripted_coordinator import FakeCoordinator

APPLIED = workload_pb2.ApplyWorkloadResponse(results=[{"namespace": "default", "name": "db", "warnings": ["two"]}])


@pytest.mark.parametrize("rejected", [False, True])
@pytest.mark.parametrize("words", [["apply", "-", "--no-wait"], ["scale", "db", "2", "--no-wait"]])
def test_a_warning_is_printed_once_whether_or_not_the_write_succeeds(words, rejected):
    coordinator, error = FakeCoordinator(), Conflict("changed meanwhile")
    coordinator.answer(
        rpc_catalog.APPLY_WORKLOAD, lambda request: error if rejected and not request.dry_run else APPLIED
    )
    coordinator.answer(rpc_catalog.GET_WORKLOAD, workload_pb2.GetWorkloadResponse(warnings=["two"]))
    coordinator.answer(rpc_catalog.SCALE_WORKLOAD, error if rejected else workload_pb2.ScaleWorkloadResponse())
    result = CliRunner().invoke(cli, ["-c", coordinator.address, "workload", *words], input="kind: Workload")
    coordinator.stop()
    assert (result.exit_code, result.stderr.count("warning: workload/db: two\n")) == (5 if rejected else 0, 1)
