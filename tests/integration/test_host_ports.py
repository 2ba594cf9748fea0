"""A real cluster rejects its own ports as `hostPort`, and the doctor names a task that already has such a port."""

import pytest

from cloudless.errors import Conflict
from tests.integration.cluster import LocalCluster, manifest_of
from tests.integration.doctor_fixtures import found

pytestmark = pytest.mark.integration


def test_a_coordinators_port_is_rejected_and_a_later_conflict_is_reported(tmp_path, binary):
    cluster = LocalCluster(tmp_path, binary.path)

    def apply(port, **spec):
        cluster.apply(manifest_of("web", ports=[{"name": "http", "hostPort": port}], **spec))

    try:
        cluster.add_coordinators(["coordinator-1"])
        cluster.found_together()
        cluster.add_agent("agent-1")
        cluster.start("coordinator-1")
        cluster.wait_formed()
        address = cluster.processes["coordinator-1"].address()
        with pytest.raises(Conflict, match="the API port of coordinator coordinator-1"):
            apply(int(address.rpartition(":")[2]))

        # The agent has not enrolled yet, so its port is still unknown.
        port = int(cluster.processes["agent-1"].address("metrics").rpartition(":")[2])
        apply(port)
        cluster.start("agent-1")
        finding = cluster.until(lambda: found(address).get("host-port-conflict"), "the doctor reports the task")
        expected = (
            f"of workload default/web uses host port {port} on node agent-1, "
            "but cloudless needs that port (the metrics port of the agent"
        )
        assert expected in finding.says
        apply(port, env={"VERSION": "2"})
    finally:
        cluster.close()
