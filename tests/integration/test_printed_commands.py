"""Run the commands in the README and the manual as printed, while one coordinator is down.

Each command must get a response without additional options. The commands are split into three groups, and each group
runs with a different coordinator down. Names that the pages use, such as `web`, `TASK_ID` and `HOST`, either exist in
the cluster or are replaced by `resolve_placeholder`. `NOT_RUN` lists the commands that `tests/unit/docs` only parses,
with the reason. The failover demonstration has its own test in `test_failover_demo.py`.
"""

from __future__ import annotations

import re
import shlex
from pathlib import Path

import pytest
import yaml

from tests.architecture.tree import ROOT
from tests.integration.cloudless_cli import run_cli
from tests.integration.cluster import COORDINATORS, LocalCluster, manifest_of
from tests.integration.cluster_spec import with_timers
from tests.integration.timers import FAST_ELECTIONS
from tests.unit.cli.typed_commands import commands_in_blocks, spell_out

pytestmark = pytest.mark.integration

NOT_RUN = {
    r"(coordinator|agent) (run|install|uninstall)": "starts a server or changes the host",
    r"cluster (bootstrap|join|leave|recover|replace|remove)|node (add|remove)": "changes the cluster's membership",
    r"cloudless (cluster create|upgrade|node (reboot|retire|move-data))": "needs hosts with SSH: the site scorecard",
    r" (login|logout|whoami|context|token|credential|identity|user|ca) ?": "needs authenticated users: test_tls",
    r"--data-dir|--preflight|cluster debug|upgrade": "inspects a host",
    r"cloudless console": "opens a browser",
    r"s3://|snapshot (save|restore|verify)": "needs a bucket or restores a member: test_backups",
    r"volume (adopt|get|release|move)": "needs a volume with data: tests/unit/coordinator/api/test_volumes.py",
    r"volume (protect|unprotect|failover|acknowledge)": "needs a volume and two nodes with Btrfs",
    r"cloudless protect|volume cleanup": "needs a project, a backup target and a cluster with TLS: test_total_loss",
    r"volume clone|preview (enable|disable)": "needs a volume with a standby: test_protected_moves, the site scorecard",
    r"volume (un)?delete": "needs a volume with data: test_undelete",
    r"cloudless backup |volume export": "needs a volume with data and a cluster with TLS: test_volume_backups",
    r"notify (add|test|delete)": "names outside services, which tests must not contact",
    r"--encryption on|--rotate-keys": "needs hosts with WireGuard: the site scorecard",
    r"dns (add|adopt)": "needs a DNS provider: tests/processes/dns_zones",
    r"problem (un)?silence": "needs a current problem: tests/unit/coordinator/monitoring/problems/test_silences.py",
    r"image (update|notify)": "needs a registry and a notification destination: console/test_image_update",
    r"--keep-releases": "needs a project with releases and pushed images",
    r"workload runs? ": "needs the user's job: test_runs",
    r"secret set": "prompts the user: tests/unit/coordinator/api/test_secrets.py",
    r"certificate (set|delete)|--acme-roots|logins\.txt": "needs the user's files and a cluster with TLS: test_tls",
    r"certificate (renew|root)|ingress explain|example:ingress": "needs a route and its proxy: test_examples",
    r"ingress maintenance": "needs a route and its proxy: test_maintenance",
    r"cloudless (compose|up|plan|ps|logs|exec|rollback|down)\b": "needs a project and Docker: test_compose_commands",
    r"(image|folder) push|volume import": "needs the user's files or images: test_pushed_images, test_claims",
    r"--acme-directory": "uses a public certificate authority, which tests must not contact",
    r"port-forward": "runs until it is interrupted: test_exec",
}
ACCEPTED_EXIT_CODES = (0, 1, 5)
"""Success, a failed check, or a conflict with the current state, such as promoting a rollout that is not waiting."""
DESTRUCTIVE = r"drain|delete|undo|transfer-leader|taint"
DEMO = ROOT / "docs" / "start" / "failover-demo.md"


def find_commands() -> set[str]:
    pages = [ROOT / "README.md", *(page for page in (ROOT / "docs").rglob("*.md") if page != DEMO)]
    return {command for page in pages for command in commands_in_blocks(page.read_text("utf-8"))}


def printed() -> list[str]:
    """Return the commands to run, with the destructive commands last."""
    variants = {variant for command in find_commands() for variant in spell_out(command)}
    normalized = {re.sub(r"(?<= )(NAME|hello)$", "web", command) for command in variants}
    runnable = [command for command in normalized if not any(re.search(pattern, command) for pattern in NOT_RUN)]
    return sorted(runnable, key=lambda command: (bool(re.search(DESTRUCTIVE, command)), command))


def prepare(cluster: LocalCluster) -> None:
    """Create the workloads that the pages mention: `web` with three templates, two services and a job."""
    for version in "123":
        cluster.apply(manifest_of("web", replicas=3, env={"VERSION": version}))
    cluster.apply(manifest_of("hello"))
    cluster.apply(manifest_of("db"))
    cluster.apply(manifest_of("batch", command=["true"], restartPolicy={"policy": "NEVER"}))
    cluster.until(lambda: [task.state for task in cluster.tasks("web")] == ["RUNNING"] * 3, "web runs")


def resolve_placeholder(cluster: LocalCluster, word: str, manifest: str, survivor: str) -> str:
    """Return the value that replaces a placeholder from the manual. Other words are returned unchanged."""
    word = word.removeprefix("shop/")  # The workloads of the example project are in the default namespace here.
    if word == "TASK_ID" or re.fullmatch(r"(web|db)-\w+(-\w+)?", word):
        return max(cluster.tasks("web"), key=lambda task: task.desired.created_at_ms).desired.id
    if re.fullmatch(r"(HOST|10\.0\.0\.1)(:8080)?", word):
        return cluster.processes[survivor].address()
    if word in ("web.yaml", "report.yaml", "example:batch"):
        return manifest
    return {"h1": "agent-1", "h2": "agent-2", "h3": "agent-3"}.get(word, word)


@with_timers(FAST_ELECTIONS)  # The commands run with their default timeout, which includes the election.
@pytest.mark.parametrize("killed", COORDINATORS)
def test_printed_commands_get_a_response_while_any_coordinator_is_down(
    cluster: LocalCluster, killed: str, tmp_path: Path
) -> None:
    prepare(cluster)
    manifest = tmp_path / "web.yaml"
    document = yaml.safe_load(manifest_of("web", replicas=3, env={"VERSION": "3"}))
    del document["metadata"]["namespace"]  # The manual's web.yaml has no namespace.
    manifest.write_text(yaml.safe_dump(document))
    index = COORDINATORS.index(killed)
    survivor = COORDINATORS[index - 1]
    cluster.kill(killed, etcd=True)
    failures = []
    for command in printed()[index::3]:
        arguments = [resolve_placeholder(cluster, word, str(manifest), survivor) for word in shlex.split(command)[1:]]
        result = run_cli(cluster, *arguments)
        if result.code not in ACCEPTED_EXIT_CODES:
            failures.append(f"{command}: {result.code}\n{result.text}")
    assert not failures, "\n".join(["if a command cannot run here, add it to NOT_RUN with the reason", *failures])


def test_every_exception_matches_a_printed_command() -> None:
    commands = find_commands()
    assert [pattern for pattern in NOT_RUN if not any(re.search(pattern, command) for command in commands)] == []
    assert len(printed()) > 40
