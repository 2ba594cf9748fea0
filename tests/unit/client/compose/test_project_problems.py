"""The problems of a service include the problems of its volumes."""

from unittest.mock import Mock

from cloudless.client.compose.status import list_problems
from cloudless.rpc.v1.cluster_pb2 import GetStatusResponse
from cloudless.rpc.v1.workload_pb2 import Workload


def test_only_the_volumes_of_the_selected_services_count():
    volumes = ["shop/data", "shop/db.image-volumes.0", "shop/uploads", "shop/web.cache.0", "blog/data"]
    status = GetStatusResponse(cluster_problems=[{"id": volume, "volumes": [volume]} for volume in volumes])
    database = Workload(record={"namespace": "shop", "name": "db", "spec": {"volumes": [{"claim": "data"}]}})
    problems = list_problems(Mock(call=Mock(return_value=status)), "shop", [database])
    assert [problem.id for problem in problems] == volumes[:2]
