"""Bound the sequential calls of the everyday commands, each of which costs a round trip to a distant server."""

import pytest

from tests.docker_engine import IMAGE
from tests.free_ports import free_ports
from tests.integration.cluster_spec import with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER, QUICK
from tests.integration.rpc_trace import trace_command

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(COMPOSE_CLUSTER)]

LIBRARY_CALL = "import cloudless\nwith cloudless.connect() as cluster: cluster.workloads.list()"
DEPTHS = {
    ("ps",): 2,
    ("logs",): 2,
    ("logs", "--tail", "20"): 2,
    ("exec", "-T", "s0", "true"): 2,
    ("compose", "cp", "compose.yaml", "s0:/copy"): 2,
    ("compose", "cp", "s0:/copy", "copy"): 2,
    ("status",): 1,
    ("backup", "list"): 1,
    ("-c", LIBRARY_CALL): 1,
}
POLLS = ("GetRollout", "ListTasks")
"""The number of these calls depends on how long a task takes to start."""
SINGLE_READS = {"GetStatus", "WhoAmI", "CheckDatabases", "ListRevisions"}
"""`run` repeats its other reads to detect concurrent changes."""


def deploy(shell, service_count):
    settings = f'image: "{IMAGE}", command: "sh -c \'echo ready; exec sleep 999\'", {QUICK}'
    services = "".join(
        f'  s{number}: {{{settings}, ports: ["{port}:80"], volumes: ["data:/data:{"ro" if number else "rw"}"]}}\n'
        for number, port in enumerate(free_ports(service_count))
    )
    shell.write("compose.yaml", f"services:\n{services}volumes: {{data: }}\n")
    shell.compose("up", "-d")


@pytest.mark.parametrize("service_count", [1, 20])
def test_calls_do_not_wait_for_each_other_or_repeat(shell, service_count):
    deploy(shell, service_count)
    for words, depth in DEPTHS.items():
        trace = trace_command(shell, *words)
        assert (trace.depth, trace.list_repeated()) == (depth, []), words

    services = [f"s{number}" for number in range(min(service_count, 3))]
    restart = trace_command(shell, "compose", "restart", *services, uncounted=["GetRollout"])
    assert restart.depth <= 5
    assert restart.list_repeated(["GetRollout", "ListReleases"]) == []

    run = trace_command(shell, "compose", "run", "-T", "--no-deps", "s0", "true", uncounted=POLLS)
    assert run.depth <= 8  # One of these is needed only if the cluster changes during the first reads.
    assert SINGLE_READS.isdisjoint(run.list_repeated())
