"""A second PostgreSQL server never starts on a volume, whichever command asks for it, and no committed row is lost."""

import json

import pytest

from tests import postgresql, preloaded
from tests.docker_engine import find_lack
from tests.integration.cluster_spec import with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER, TIMEOUT_S
from tests.live_files import glob_live

LACK = find_lack() or postgresql.find_lack()
pytestmark = [
    pytest.mark.integration,
    pytest.mark.docker,
    pytest.mark.skipif(bool(LACK), reason=LACK or "runs here"),
    with_cluster(COMPOSE_CLUSTER),
]

WARNING = "volume pgdata will have more than one writer"
REASON = "volume pgdata contains PostgreSQL data that slot"
PSQL = ("psql", "-U", "test", "-d", "postgres", "-XAtc")
ROLLOUT_FAILED = 10


def run(shell, *words, code=0):
    """Return standard error and standard output of a command as one text, in the order in which they were written."""
    returned, output = preloaded.run_mixed(*words, environment=shell.environment, timeout_s=TIMEOUT_S, cwd=shell.folder)
    print(f"$ {' '.join(words)}\n{output}")
    assert returned == code, output
    return output


def write_manifest(shell, name, tag="1", **spec):
    volume = {"name": "data", "mountPath": "/var/lib/postgresql", "persistent": True, "claim": "pgdata"}
    spec = {
        "image": f"{postgresql.IMAGE}:{tag}",
        "volumes": [volume],
        "stopSignal": "SIGINT",
        "rollout": {"minReady": "1s"},
        "readinessProbe": {"exec": {"command": [*PSQL, "select 1"]}, "period": "1s"},
        **spec,
    }
    metadata = {"name": name, "namespace": shell.folder.name}
    manifest = {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": metadata, "spec": spec}
    shell.write(f"{name}.json", json.dumps(manifest))
    return f"{name}.json"


def assert_refused(output, written):
    """Check that the warning is printed once, before the line that reports the write, and that the reason follows."""
    assert output.count(WARNING) == 1
    assert output.index(WARNING) < output.index(written) < output.rindex(REASON)


def assert_no_second_server(shell):
    assert glob_live(shell.cluster.root, f"**/volumes/**/{postgresql.STARTS}")
    assert not glob_live(shell.cluster.root, f"**/volumes/**/{postgresql.TWO}")


def test_manifests_start_no_second_server(shell, docker_daemon):
    postgresql.load_image(docker_daemon, "1", "2")
    pg, renamed = (f"{shell.folder.name}/{name}" for name in ("pg", "renamed"))
    first = write_manifest(shell, "pg", replicas=2)  # both replicas start on an empty volume
    assert_refused(run(shell, "workload", "apply", "-f", first, "--wait", code=ROLLOUT_FAILED), "created")
    run(shell, "workload", "scale", pg, "1", "--wait")
    run(shell, "workload", "exec", pg, "--", *PSQL, "create table w as select generate_series(1, 60)")

    assert_refused(run(shell, "workload", "scale", pg, "2", "--wait", code=ROLLOUT_FAILED), "scaled to 2")
    assert REASON in run(shell, "workload", "explain", pg)
    run(shell, "workload", "scale", pg, "1", "--wait")

    second = write_manifest(shell, "renamed", tag="2")
    assert WARNING in run(shell, "workload", "plan", "-f", second, code=1)
    assert_refused(run(shell, "workload", "apply", "-f", second, "--wait", code=ROLLOUT_FAILED), "created")
    run(shell, "workload", "restart", pg, "--wait")
    run(shell, "workload", "delete", pg, "--wait")
    run(shell, "workload", "wait", renamed)
    assert run(shell, "workload", "exec", renamed, "--", *PSQL, "select count(*) from w").split() == ["60"]
    assert_no_second_server(shell)

    without_volume = write_manifest(shell, "renamed", replicas=0, volumes=[])
    output = run(shell, "workload", "apply", "-f", without_volume, "--accept=empty-volume")
    assert output.index("no longer mount pgdata;") < output.index("changed")
    run(shell, "workload", "delete", renamed, "--wait")


def test_compose_starts_no_second_server(shell, docker_daemon):
    postgresql.load_image(docker_daemon, "1")
    shell.write(
        "compose.yaml",
        f"""
        services:
          db:
            image: {postgresql.IMAGE}:1
            volumes: ["pgdata:/var/lib/postgresql"]
            stop_signal: SIGINT
            x-cloudless: {{rollout: {{minReady: 1s}}}}
        volumes: {{pgdata: }}
        """,
    )
    run(shell, "workload", "apply", "-f", write_manifest(shell, "pg"), "--wait")
    assert WARNING in run(shell, "compose", "plan", code=1)
    assert_refused(run(shell, "compose", "up", "-d", code=ROLLOUT_FAILED), "db created")
    run(shell, "workload", "delete", f"{shell.folder.name}/pg", "--wait")
    run(shell, "compose", "up", "-d")

    output = run(shell, "compose", "up", "-d", "--scale", "db=2", code=ROLLOUT_FAILED)
    assert_refused(output, "db changed")
    assert ("is running again" in output, "compose logs" in output) == (True, False)
    run(shell, "compose", "up", "-d")

    with shell.start("compose", "run", "db", "postgres") as process:
        refusal = process.communicate(timeout=TIMEOUT_S)[1]
    assert (process.returncode != 0, "pgdata" in refusal) == (True, True)
    with shell.start("compose", "run", "db", "sh", "-c", "timeout 5 docker-entrypoint.sh postgres") as process:
        assert "second database server" in process.communicate(timeout=TIMEOUT_S)[1]
    output = run(shell, "compose", "run", "--entrypoint", "sh", "db", "-c", "echo sidecar")
    assert (output.count(WARNING), output.index(WARNING) < output.index("sidecar")) == (1, True)
    assert_no_second_server(shell)
