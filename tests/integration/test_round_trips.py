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
    ("status",): 2,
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


def add_files(shell):
    """Add a service with two folders and three secrets."""
    for name in ("a/file", "b/file", "x", "y", "z"):
        shell.write(name, name)
    files = 'volumes: ["./a:/a:ro", "./b:/b:ro"], secrets: [x, y, z]'
    service = f'  files: {{image: "{IMAGE}", command: sleep 999, {QUICK}, {files}}}\n'
    text = (shell.folder / "compose.yaml").read_text().replace("services:\n", f"services:\n{service}")
    shell.write("compose.yaml", text + "secrets: {x: {file: x}, y: {file: y}, z: {file: z}}\n")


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

    assert trace_command(shell, "up").depth <= 9
    assert trace_command(shell, "plan").depth <= 3

    add_files(shell)
    release = trace_command(shell, "up", uncounted=["GetRollout", "ListReleases"])
    assert "created release 2" in release.output
    assert release.depth <= 20
    unchanged = trace_command(shell, "up")
    assert unchanged.depth <= 13
    assert "PushArtifact" not in {call.method for call in unchanged.calls}
    assert SINGLE_READS.isdisjoint(unchanged.list_repeated())

    polls = ["GetRollout", "ListWorkloads", "ListTasks", "ListNodes"]
    assert trace_command(shell, "rollback", uncounted=polls).depth <= 7
    assert trace_command(shell, "compose", "down", uncounted=polls).depth <= 5
