"""The doctor distinguishes a failed Docker engine from a missing one."""

from cloudless.cli.doctor.network_facts import read_networks
from cloudless.rpc.v1.node_pb2 import Node


def test_a_stopped_engine_counts_as_installed():
    missing = Node(info={"executors": ["process"]})
    stopped = Node(info={"executors": ["process"], "conditions": [{"kind": "runtime-down"}]})
    assert [facts.has_docker for facts in read_networks([missing, stopped])] == [False, True]
