"""The setup that `test_claims` shares with other test modules."""

import json

from cloudless.rpc.v1 import workload_pb2 as pb
from tests.unit.coordinator.api.privileges_fixtures import CONTEXT


def write(name, namespace="default", port=None, **spec):
    spec = {"command": ["run"], "ports": [{"name": "http", **(port or {})}], **spec}
    metadata = {"name": name, "namespace": namespace}
    return json.dumps({"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": metadata, "spec": spec})


async def apply(workloads, *documents, **options):
    request = pb.ApplyWorkloadRequest(manifest="\n---\n".join(documents), **options)
    return (await workloads.ApplyWorkload(request, CONTEXT)).results[0]
