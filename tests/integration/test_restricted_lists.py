"""A user who is restricted to namespaces sees them in every list without naming them, and sees no other."""

import re
from dataclasses import replace

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import ClusterSpec, with_cluster
from tests.integration.rpc_trace import trace_command

ONE_SERVER = ClusterSpec(coordinators=1, agents=("agent-1",), tls=True, docker=True, proxy=True)
pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(ONE_SERVER)]

OWN, FOREIGN = ("bakery", "blog"), "fleet"
LISTS = (
    "status", "compose ls", "ingress list", "backup status -o json", "workload list", "task list", "volume list",
    "secret list", "config list", "folder list", "registry list", "namespace list",
)  # fmt: skip


def deploy(shell, name):
    files = "volumes: ['data:/data', './site:/site:ro'], secrets: [key]"
    extension = f"x-cloudless: {{rollout: {{minReady: 0s}}, ingress: [{{host: {name}.test, port: 80, tls: none}}]}}"
    service = f"{{image: '{IMAGE}', command: httpd -f -h /site, stop_grace_period: 1s, {files}, {extension}}}"
    shell.write("site/index.html", name)
    shell.write("key", name)
    shell.write("compose.yaml", f"services: {{web: {service}}}\nvolumes: {{data: }}\nsecrets: {{key: {{file: key}}}}")
    shell.compose("-p", name, "up", "-d")
    shell.paste(f"echo secret | cloudless registry login registry.test -n {name} -u {name} --password-stdin --no-check")


def test_every_list_shows_the_own_projects_and_no_other(shell):
    for name in (*OWN, FOREIGN):
        deploy(shell, name)
    credential = shell.cloudless("credential", "create", "ann", *(f"--bind={name}" for name in OWN)).stdout.strip()
    environment = {key: value for key, value in shell.environment.items() if not key.startswith("CLOUDLESS_")}
    restricted = replace(shell, environment=environment | {"CLOUDLESS_CREDENTIAL": credential})

    for line in LISTS:
        assert FOREIGN in shell.cloudless(*line.split()).stdout, line
        result = restricted.cloudless(*line.split())
        assert result.returncode == 0, result.stderr
        assert all(name in result.stdout for name in OWN), line
        assert FOREIGN not in result.stdout + result.stderr, line
        if line != "status":
            assert "cannot access fleet" in restricted.cloudless(*line.split(), "-n", FOREIGN).stderr, line

    status = trace_command(restricted, "status")
    assert (status.depth, len(status.calls)) == (2, 4)
    assert re.search(r"^agent-1 +ready +\d.+ [GM]B.* \d+% of ", status.output, re.MULTILINE)
    refusal = restricted.cloudless("backup", "target", "list").stderr
    assert "cannot make requests that concern the whole cluster" in refusal
    assert "ListBackupTargets" not in refusal
