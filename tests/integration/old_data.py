"""Fill a cluster with every kind of data that its release can store, using that release's command line."""

from __future__ import annotations

import hashlib
import io
import json
import platform
import shlex
import shutil
import tarfile
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

from tests.free_ports import free_ports
from tests.integration.earlier_release import CommandLine, includes
from tests.integration.old_cluster import COORDINATOR, OldCluster
from tests.integration.stored_state import State, read_state

NOTE = "äöü ✓"
STOP_AFTER_S = 6
PASSWORD = "second value"
CONFIG = "workers = 4\n"
PAGE = "<h1>hello</h1>\n"
MAINTENANCE_MESSAGE = "Back at noon"
ROWS = "imported row\n"
BACKUP_TARGET = "backup-target"
PEOPLE = {
    "otto": "--role operator --bind team-a --bind team-b",
    "vera": "--role viewer --bind team-a",
    "gone": "--role operator",
}
_ON_SECOND_NODE = {"regions": ["north"]}
_CGROUP_FEATURES = {"limit-cpu", "limit-memory", "limit-pids"}


@dataclass(frozen=True)
class OldData:
    """The result of `write_data`.

    `state`: what the release itself read back at the end. `unused_token`: an admin token for the person ada.
    """

    cli: CommandLine
    state: State
    unused_token: str


def write_data(cluster: OldCluster) -> OldData:
    """Create and fill the cluster, save two backups, and then kill all of its processes."""
    cluster.coordinator.settings["BOOTSTRAP"] = "true"
    cli = cluster.start_coordinator("root")
    _install_fake_docker(cluster)
    if includes(cluster.release, "0.7"):
        _add_project_releases(cluster, cli)
        _add_ci_credentials(cluster, cli)
    cluster.add_agents(_create_token(cli, "--uses 3 --description 'all agents'"))
    _run(cli, "cluster snapshot schedule --every 10s --keep-last 5 --keep-daily 3 --no-verify")
    if includes(cluster.release, "0.2"):
        for value in ("first value", PASSWORD):
            cli.output("secret", "set", "password", "-f", cluster.write("password", value))

    # The key rotation, the first scheduled backup and the node timeout each take seconds, so they overlap.
    with ThreadPoolExecutor() as threads:
        rotation = threads.submit(lambda: _run(cluster.open_cli(cluster.tree, "root"), "ca rotate-key"))
        unused_token = _add_people(cluster, cli)
        _fill_nodes(cluster, cli)
        rotation.result()
    cluster.until(lambda: _has_scheduled_backup(cli), "the schedule has made a backup")
    _run(cli, "cluster snapshot schedule --every 2h", "ca rotate cluster --yes")
    cluster.until(lambda: cli.json("node", "get", "agent-2")["phase"] == "OFFLINE", "agent-2 is offline")
    cluster.kill_agents("agent-1", "agent-3")

    save = ("cluster", "snapshot", "save", "--quick")
    cli.output(*save, cluster.root / "encrypted.backup", "--key-file", cluster.root / "backup.key")
    cli.output(*save, cluster.root / "plain.backup", "--unencrypted")
    state = read_state(cli, cluster.release)
    cluster.processes.kill(COORDINATOR, etcd=True)
    return OldData(cli, state, unused_token)


def _fill_nodes(cluster: OldCluster, cli: CommandLine) -> None:
    cluster.until(lambda: [node["phase"] for node in cli.json("node", "list")] == ["READY"] * 3, "the nodes are ready")
    features = set(cli.json("node", "get", "agent-1")["info"]["capabilities"])
    _change_settings(cli)
    workloads = _Workloads(cluster, cli, *free_ports(1))
    _add_workloads(workloads, has_cgroups=features >= _CGROUP_FEATURES)
    if includes(cluster.release, "0.2"):
        _add_secret_and_volume(workloads, can_mount="mounts" in features)
    if includes(cluster.release, "0.3"):
        _add_route_and_artifacts(workloads, can_mount="mounts" in features)
    workloads.wait_until_settled()
    if includes(cluster.release, "0.9"):
        _add_automation(workloads, can_mount="mounts" in features)
    if includes(cluster.release, "0.14"):
        cli.output("ingress", "maintenance", "on", "default/site", "--message", MAINTENANCE_MESSAGE)

    # The deletion cannot finish, because the node of the workload's task is down.
    cluster.kill_agents("agent-2")
    _run(cli, "workload delete team-b/leaving")
    _start_rollouts(workloads)


def _has_scheduled_backup(cli: CommandLine) -> bool:
    status = cli.json("cluster", "snapshot", "schedule")["status"]
    return bool(status and status["lastName"])


def _run(cli: CommandLine, *commands: str) -> None:
    for command in commands:
        cli.output(*shlex.split(command))


def _create_token(cli: CommandLine, options: str) -> str:
    return cli.json("token", "create", *shlex.split(options))["token"]


def _add_people(cluster: OldCluster, cli: CommandLine) -> str:
    """Leave spent, unused and revoked tokens and a revoked identity. Return the unused token of an admin."""
    for person, options in PEOPLE.items():
        cluster.sign_in(cli, person, _create_token(cli, f"--name {person} {options}"))
    _create_token(cli, "--role coordinator --name coordinator-2 --ttl 30d --description 'never used'")
    revoked_id = _create_token(cli, "--name rack1-* --uses 20").split(".")[1]
    _run(cli, f"token revoke {revoked_id}", "identity revoke person gone --reason 'left the team'")
    return _create_token(cli, "--role admin --name ada")


def _change_settings(cli: CommandLine) -> None:
    _run(
        cli,
        "cluster autopilot set --dead-after 400 --even-voters",
        "cluster scheduler set --pack 0 --balance 40 --preemption --rebalance-after 3600",
        "node label agent-1 tier=gold cloudless.io/cost=2",
        "node taint agent-2 gpu=broken:PREFER_NO_SCHEDULE slow:NO_SCHEDULE",
        "node cordon agent-3",
    )


@dataclass(frozen=True)
class _Workloads:
    """Apply manifests and wait for their tasks."""

    cluster: OldCluster
    cli: CommandLine
    host_port: int

    def apply(self, qualified_name: str, **spec: Any) -> None:
        namespace, name = qualified_name.split("/")
        defaults = {
            "executor": "process",
            "command": ["sleep", "1000000"],
            "resources": {"requests": {"cpu": "100m", "memory": "16Mi"}},
            "stopGrace": 1,
            "lostAfter": 2_592_000,  # Tasks of a node that is down must not be replaced during the test.
            "rollout": {"minReady": 0},
        }
        metadata = {"name": name, "namespace": namespace, "labels": {"app": name}, "annotations": {"note": NOTE}}
        manifest = {"apiVersion": "cloudless.io/v1", "kind": "Workload", "metadata": metadata, "spec": defaults | spec}
        self.cli.output("workload", "apply", "-f", self.cluster.write("manifest.json", json.dumps(manifest)))

    def wait_until_settled(self) -> None:
        """Wait until every task that can run here is ready or has ended."""

        def is_settled() -> bool:
            summaries = {row["record"]["name"]: row["summary"] for row in self.cli.json("workload", "list")}
            done = {"job": "completed", "broken": "failed", "nowhere": "desired", "container": "desired"}
            return all(row[done.get(name, "ready")] == row["desired"] for name, row in summaries.items())

        self.cluster.until(is_settled, "the workloads have settled")

    def wait_for_tasks(self, name: str, running_by_generation: dict[int, int]) -> None:
        def count_tasks() -> Counter[tuple[int, str]]:
            tasks = [task for task in self.cli.json("task", "list") if task["desired"]["workload"] == name]
            return Counter((task["desired"]["taskGeneration"], task["state"]) for task in tasks)

        expected = {(generation, "RUNNING"): count for generation, count in running_by_generation.items()}
        self.cluster.until(lambda: count_tasks() == expected, f"{name} has the tasks {expected}")


def _apply_web(workloads: _Workloads, version: int) -> None:
    env = {"VERSION": str(version), "LISTEN": "$(CLOUDLESS_PORT_HTTP)"}
    ports = [{"name": "http"}, {"name": "admin", "hostPort": workloads.host_port}]
    workloads.apply("default/web", env=env, ports=ports, rollout={"maxSurge": 0, "maxUnavailable": 1, "minReady": 0})


def _add_workloads(workloads: _Workloads, *, has_cgroups: bool) -> None:
    everywhere = {"tolerations": [{"operator": "EXISTS"}]}
    _apply_web(workloads, 1)
    workloads.apply("default/paused", replicas=2)
    workloads.apply("default/canary", replicas=2)
    workloads.apply("default/job", replicas=2, command=["echo", "output of job"], restartPolicy={"policy": "NEVER"})
    workloads.apply("default/broken", command=["sh", "-c", "exit 7"], restartPolicy={"policy": "NEVER"})
    workloads.apply("team-a/everywhere", mode="PER_NODE", placement=everywhere)
    limits = {"limits": {"cpu": "1000m", "memory": "128Mi", "pids": 64}}
    workloads.apply(
        "team-a/nowhere", replicas=2, priority=7, resources=limits, placement={"nodeSelector": {"planet": "mars"}}
    )
    workloads.apply("team-b/leaving", placement=_ON_SECOND_NODE | everywhere)
    requests = {"requests": {"cpu": "250m", "memory": "64Mi", "storage": "10Mi", "bandwidth": 5}}
    workloads.apply(
        "team-b/rich",
        replicas=2,
        resources=requests | (limits if has_cgroups else {}),
        placement=everywhere
        | {
            "regions": ["local", "north"],
            "spreadTopology": "zone",
            "affinity": {"nodes": {"preferred": [{"key": "disk", "operator": "IN", "values": ["ssd"], "weight": 30}]}},
            "antiAffinity": {"workloads": {"preferred": [{"workload": "rich", "topology": "node", "weight": 10}]}},
        },
        priority=-5,
        livenessProbe={"exec": {"command": ["true"]}, "period": 60, "timeout": 30},
        readinessProbe={"exec": {"command": ["true"]}, "period": 30, "timeout": 30},
        securityContext={"rlimits": {"nofile": 1024}},
        reconcile="KEEP_ORIGINAL",
        stopAfter=STOP_AFTER_S,
    )


def _start_rollouts(workloads: _Workloads) -> None:
    """Leave a rollout that was rolled back, a paused rollout, and a canary that waits for its promotion."""
    canary = {"strategy": "CANARY", "canary": 1, "minReady": 0}
    workloads.apply("default/canary", replicas=2, env={"V": "2"}, rollout=canary)
    slow = {"maxSurge": 0, "maxUnavailable": 1, "minReady": 3600, "progressDeadline": 7200}
    workloads.apply("default/paused", replicas=2, env={"V": "2"}, rollout=slow)
    _apply_web(workloads, 2)
    workloads.wait_for_tasks("web", {2: 1})
    _run(workloads.cli, "workload rollout undo web")
    workloads.wait_for_tasks("paused", {1: 1, 2: 1})
    _run(workloads.cli, "workload rollout pause paused")
    workloads.wait_for_tasks("canary", {1: 1, 2: 1})
    workloads.wait_for_tasks("web", {1: 1})


def _add_secret_and_volume(workloads: _Workloads, *, can_mount: bool) -> None:
    cluster, cli = workloads.cluster, workloads.cli
    _run(cli, "namespace set team-a --privileged --priority-max 50")
    workloads.apply("default/login", secrets=[{"name": "password"}, {"name": "password", "env": "PASSWORD"}])
    if can_mount:
        command = ["sh", "-c", "echo started >> /mnt/starts; exec sleep 1000000"]
        workloads.apply(
            "default/db", command=command, volumes=[{"name": "data", "mountPath": "/mnt", "persistent": True}]
        )
        cluster.until(lambda: cli("workload", "exec", "db", "--", "cat", "/mnt/starts").out, "db has written a row")


def _add_route_and_artifacts(workloads: _Workloads, *, can_mount: bool) -> None:
    cluster, cli = workloads.cluster, workloads.cli
    # No node has this label, so no agent downloads or starts a proxy.
    _run(cli, "network set --proxy-labels edge=true --trusted-ranges 192.0.2.0/24")
    cli.output("config", "set", "app.conf", "-f", cluster.write("app.conf", CONFIG))
    cli.output("registry", "login", "registry.example", "-u", "ci", "-f", cluster.root / "password", "--no-check")
    cluster.write("site/index.html", PAGE).chmod(0o644)
    cli.output("folder", "push", "site", cluster.root / "site")
    if can_mount:
        cluster.write("rows/rows.txt", ROWS).chmod(0o644)
        cli.output("volume", "import", "rows", "-f", cluster.root / "rows", "--node", "agent-1")
    cli.output("image", "push", "shop")
    workloads.apply("default/container", executor="docker", image="shop")
    volumes = [
        {"name": "site", "folder": "site", "mountPath": "/mnt"},
        {"name": "rows", "persistent": True, "claim": "rows", "mountPath": "/srv"},
    ]
    workloads.apply(
        "default/site",
        ports=[{"name": "http"}],
        ingress=[{"host": "shop.localhost", "path": "/store", "allowHttp": True}],
        files=[{"path": "app.conf", "config": "app.conf"}],
        volumes=volumes if can_mount else [],
    )


def _add_automation(workloads: _Workloads, *, can_mount: bool) -> None:
    """Add a scheduled job with one run, a notification destination, and a verified backup if restic is installed."""
    cluster, cli = workloads.cluster, workloads.cli
    leap_day = "0 3 29 2 *"
    workloads.apply("default/report", command=["echo", "report"], schedule={"cron": leap_day, "timeZone": "Asia/Tokyo"})
    _run(cli, "workload run report --wait", f"notify add alive --heartbeat http://127.0.0.1:{workloads.host_port}/ping")
    if not can_mount or not shutil.which("restic"):
        return
    target = cluster.root / BACKUP_TARGET
    target.mkdir()
    cli.output("backup", "target", "add", "nas", target, "--save-key", cluster.root / "recovery.key")
    _run(cli, f"backup enable rows --schedule '{leap_day}' --keep-last 9")
    cluster.until(lambda: "VERIFIED" in cli.output("backup", "list").split(), "the backup is verified")


def _add_project_releases(cluster: OldCluster, cli: CommandLine) -> None:
    """Deploy two releases of the Compose project blog, whose service has no replicas.

    No node may have joined yet, because `compose up` rejects a cluster whose nodes lack Docker.
    """
    for version in ("1", "2"):
        service = {"image": f"blog:{version}", "pull_policy": "always", "scale": 0, "configs": ["theme"]}
        project = {"services": {"blog": service}, "configs": {"theme": {"content": f"theme {version}"}}}
        compose = ("compose", "-f", cluster.write("blog/compose.yaml", json.dumps(project)))
        cli.output(*compose, "up", "-d", "--no-take-over", "--no-bind-mounts")
        cluster.until(lambda: list_releases(cli)[0]["status"] == "HEALTHY", "the release is healthy")


def list_releases(cli: CommandLine) -> list[Any]:
    return cli.json("compose", "-p", "blog", "history")


def _add_ci_credentials(cluster: OldCluster, cli: CommandLine) -> None:
    for name in ("deploy", "leaked"):
        cluster.write(f"{name}.credential", cli.json("credential", "create", name, "--bind", "blog")["credential"])
    _run(cli, "credential revoke leaked --reason 'found in a log'")


def _install_fake_docker(cluster: OldCluster) -> None:
    """Provide the two `docker` commands that `image push` runs, for an image with one layer."""
    layer = _build_tar({"version": b"1\n"})
    config = {
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}.get(platform.machine(), platform.machine()),
        "os": "linux",
        "rootfs": {"type": "layers", "diff_ids": [f"sha256:{hashlib.sha256(layer).hexdigest()}"]},
    }
    manifest = [{"Config": "config.json", "RepoTags": [], "Layers": ["layer.tar"]}]
    files = {"config.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
    archive = cluster.root / "image.tar"
    archive.write_bytes(_build_tar(files | {"layer.tar": layer}))
    image_id = f"sha256:{hashlib.sha256(files['config.json']).hexdigest()}"
    script = f"""#!/bin/sh
        case "$2 $3" in
            "inspect --format") echo {image_id};;
            save*) cat {shlex.quote(str(archive))};;
            *) exit 1;;
        esac
    """
    cluster.write("bin/docker", script).chmod(0o700)


def _build_tar(files: dict[str, bytes]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in files.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()
