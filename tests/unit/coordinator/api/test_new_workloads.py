"""What coordinators store of a manifest as it was typed, and which names they take."""

from __future__ import annotations

import pytest

from cloudless.core import keys
from cloudless.errors import InvalidSpec
from cloudless.rpc.v1 import workload_pb2 as pb
from tests.harness.builders import build_workload
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.privileges_fixtures import CONTEXT, serving

TYPED = {
    "SWITCH": "on",
    "MODE": "0755",
    "ZIP": "01067",
    "PYTHON": "3.10",
    "SPAN": "1:30:00",
    "COMMIT": "12345e7",
    "PRICE": "1.50",
    "BIG": "100000000000000000.0",
    "ANSWER": "y",
    "A": "True",
}


def write(name="web", env=None):
    lines = [f"    {key}: {value}" for key, value in (env or {"A": "b"}).items()]
    head = f"apiVersion: cloudless/v1\nkind: Workload\nmetadata: {{name: {name}}}\nspec:\n  command: [a]\n  env:\n"
    return pb.ApplyWorkloadRequest(manifest=head + "\n".join(lines))


@virtually
async def test_variables_are_stored_as_typed_and_shown_in_their_order():
    async with serving("0.15") as made:
        await made.workloads.ApplyWorkload(write(env=TYPED), CONTEXT)
        assert made.record.spec.env == TYPED
        shown = await made.workloads.GetWorkload(pb.GetWorkloadRequest(name="web", with_manifest=True), CONTEXT)
        places = [shown.manifest.index(f" {name}: ") for name in TYPED]
        assert places == sorted(places)


@virtually
async def test_a_name_that_dns_cannot_find_is_refused_unless_there_is_such_a_workload():
    async with serving("0.15") as made:
        with pytest.raises(InvalidSpec, match="must have a letter or digit on both sides"):
            await made.workloads.ApplyWorkload(write("a..b"), CONTEXT)
        await made.cluster.put(keys.workload("default", "a..b"), build_workload("a..b"))
        await made.cluster.replica.linearize(timeout_s=1)
        (result,) = (await made.workloads.ApplyWorkload(write("a..b"), CONTEXT)).results
        assert result.action == "changed"
