"""Node faults on hosts with systemd and Docker. An `Incident` hits the leader's host, which also runs a replica."""

from __future__ import annotations

import re
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from cloudless.coordinator.monitoring.notifications.delivery_loop import PERIOD_S
from tests.faults.hosts.cluster import IMAGE, SSH_OPTIONS, HostCluster
from tests.faults.hosts.host import GATEWAY, SMALL_HOST
from tests.faults.hosts.incident import Incident
from tests.faults.hosts.root_image import BUSYBOX_ARCHIVE
from tests.faults.hosts.service import SITE, build_manifest
from tests.faults.hosts_fixtures import BUDGET_S, NEEDS, apply_workload, find_running_tasks
from tests.faults.rig.scenario import scenario
from tests.notification_receivers import Mailbox, Webhook
from tests.waiting import wait_until

RESET_WITHIN_S = 10
NOTIFY_WITHIN_S = 300

# The process allocates memory until only 50 MiB of the host's memory are free or reclaimable, and keeps it.
_MEMORY_LEAK = f"""
import os, time
def read_used():
    v2 = os.path.exists("/sys/fs/cgroup/memory.stat")
    stat = dict(map(str.split, open("/sys/fs/cgroup/" + ("" if v2 else "memory/") + "memory.stat")))
    usage = int(open("/sys/fs/cgroup/" + ("memory.current" if v2 else "memory/memory.usage_in_bytes")).read())
    return usage - sum(int(stat[("" if v2 else "total_") + name]) for name in ("active_file", "inactive_file"))
blocks = []
while True:
    if read_used() < {SMALL_HOST.memory_mib << 20} - (50 << 20):
        blocks.append(os.urandom(4 << 20))
    else:
        time.sleep(1)
"""


@pytest.fixture
def incident(trial):
    return Incident(trial)


@pytest.fixture
def cluster(trial):
    cluster = HostCluster(trial)
    cluster.start()
    return cluster


@scenario(73, needs=NEEDS, budget_s=BUDGET_S)
def test_a_replica_is_replaced_when_docker_is_stopped(incident):
    incident.start("stop Docker")
    incident.victim.run("systemctl stop docker.socket docker")
    incident.expect_report("Docker is not running")
    incident.expect_replacement()
    incident.victim.run("systemctl start docker")
    incident.expect_all_clear()


@scenario(74, needs=NEEDS, budget_s=BUDGET_S)
def test_a_replica_serves_until_it_is_replaced_when_docker_is_frozen(incident):
    incident.start("freeze Docker")
    incident.victim.run("systemctl kill --kill-whom=main --signal=STOP docker")
    incident.expect_report("Docker is not responding")
    incident.expect_replacement()
    incident.victim.run("systemctl kill --kill-whom=main --signal=CONT docker")
    incident.expect_all_clear()
    assert incident.list_lost_requests() == []


@scenario(75, needs=NEEDS, budget_s=BUDGET_S)
def test_a_crashed_replica_leaves_a_host_whose_disk_is_full(incident):
    incident.start("fill the disk")
    incident.victim.run(
        "fallocate --length $(($(df --output=avail /var/lib | tail -n 1) - 4096))K /var/lib/filler; "
        "cat /dev/zero >>/var/lib/filler || true"
    )
    incident.service.crash_victim_replica()
    incident.expect_report("disk")
    incident.expect_replacement()
    incident.victim.run("rm /var/lib/filler")
    incident.expect_all_clear()


@scenario(76, needs=NEEDS, budget_s=BUDGET_S)
def test_a_crashed_replica_returns_when_the_memory_of_its_host_is_exhausted(incident):
    incident.start("exhaust the memory")
    incident.victim.run(f"systemd-run --unit=leak --property=OOMScoreAdjust=0 python3 -c '{_MEMORY_LEAK}'")
    incident.expect_report("memory")
    incident.service.crash_victim_replica()
    incident.expect_two_replicas()
    incident.victim.run("systemctl stop leak")
    incident.expect_all_clear()


@scenario(77, needs=NEEDS, budget_s=BUDGET_S)
def test_a_crashed_replica_returns_when_the_firewall_rules_are_flushed(incident):
    incident.start("flush the firewall rules")
    incident.victim.run("nft flush ruleset")
    incident.service.crash_victim_replica()
    incident.expect_report("firewall")
    incident.expect_two_replicas()
    incident.victim.run("systemctl restart docker")
    incident.expect_all_clear()


@scenario(78, needs=NEEDS, budget_s=BUDGET_S)
def test_poweroff_loses_no_request(incident):
    incident.start("poweroff")
    with ThreadPoolExecutor() as pool:
        shutdown = pool.submit(incident.victim.power_off)
        incident.expect_report("shut")
        shutdown.result()
    incident.expect_replacement()
    incident.victim.switch_on()
    incident.expect_all_clear()
    assert incident.list_lost_requests() == []


@scenario(79, needs=NEEDS, budget_s=BUDGET_S)
def test_a_replica_is_replaced_after_a_power_cut(incident):
    incident.start("cut the power")
    incident.victim.cut_power()
    incident.expect_report("offline")
    incident.expect_replacement()
    incident.victim.switch_on()
    incident.expect_all_clear()


@scenario(80, needs=NEEDS, budget_s=BUDGET_S)
def test_an_idle_connection_to_a_dead_host_is_reset(trial, cluster):
    server = ["nc", "-ll", "-p", "7000", "-e", "sh", "-c", "echo connected; exec cat"]
    apply_workload(cluster, "server", "h3", command=server, ports=[{"name": "echo", "containerPort": 7000}])
    # The client never sends anything, so no retransmission can reveal that its peer is gone.
    client = "mkfifo /idle; exec 3<>/idle; while :; do nc server 7000 <&3; echo closed $(date +%s); sleep 1; done"
    apply_workload(cluster, "client", "h1", command=["sh", "-c", client])

    def read_log():
        return cluster.run("workload", "logs", "client").stdout

    wait_until(lambda: read_log().endswith("connected\n"), 1.0)
    log_before = read_log()
    trial.note("cut the power")
    cluster.hosts["h3"].cut_power()
    wait_until(lambda: "connected" in read_log()[len(log_before) :], 1.0)
    closed_at_s = int(re.findall(r"closed (\d+)", read_log()[len(log_before) :])[0])
    (replacement,) = find_running_tasks(cluster, "server").values()
    reset_s = closed_at_s + 1 - replacement["observed"]["startedAtMs"] / 1000
    trial.figure("reset_s", reset_s)
    assert reset_s <= RESET_WITHIN_S


@scenario(81, needs=NEEDS, budget_s=BUDGET_S)
def test_a_host_that_lost_its_disk_is_replaced_with_one_command(trial, cluster):
    host = cluster.hosts["h1"]
    volumes = [{"name": "data", "mountPath": "/data", "persistent": True}]
    apply_workload(cluster, "db", "h1", command=["sleep", "3600"], volumes=volumes)
    replace = ("node", "add", "--replace", "--yes", *SSH_OPTIONS)
    assert cluster.run(*replace, "--release-volumes", "--old-name", "h2", f"root@{host.address}").returncode != 0

    trial.note("replace the disk")
    host.cut_power()
    wait_until(lambda: "default/db is waiting for h1" in cluster.run("status").stdout, 1.0)
    host.install_new_disk()
    host.switch_on()
    host.wait_until_booted()
    host.run(f"docker import {BUSYBOX_ARCHIVE} {IMAGE}")
    refused = cluster.run(*replace, f"root@{host.address}")
    assert refused.returncode != 0
    assert "--release-volumes" in refused.stderr
    assert "default/db is waiting for h1" in cluster.run("status").stdout

    started_s = trial.note("replace the host")
    cluster.cli(*replace, "--release-volumes", f"root@{host.address}")
    trial.figure("replaced_s", trial.note("the host is replaced") - started_s)
    cluster.cli("workload", "wait", "db")
    wait_until(lambda: (status := cluster.find_status()) and status["health"] == "ok", 1.0)
    status = cluster.find_status()
    assert status["nodesReady"] == status["nodesTotal"] == 3
    assert [member["memberRole"] for member in status["coordinators"]] == ["voter"] * 3


def deploy_on_h1(cluster, key_file):
    """Give h1 a database with a client, a route, the backups of another node, a running job and the leadership."""
    cluster.cli("node", "drain", "h3", "-y", "--no-wait")  # h1 and h2 then store each other's backups
    volumes = [{"name": "data", "mountPath": "/data", "persistent": True}]
    server = {
        "command": ["httpd", "-f", "-p", "80"],
        "ports": [{"name": "http", "containerPort": 80}],
        "readinessProbe": {"tcp": {"port": "http"}},
    }
    apply_workload(cluster, "db", "h1", volumes=volumes, **server)
    apply_workload(cluster, "web", "h1", ingress=[{"host": SITE, "tls": "none"}], **server)
    client = ["sh", "-c", "while nc -w 2 db 80 -e true; do date >/data/seen; sleep 1; done; exit 1"]
    apply_workload(cluster, "app", "h2", command=client, volumes=volumes)
    cluster.cli("backup", "enable", "--all", "--save-key", str(key_file))
    for volume in ("db.data.0", "app.data.0"):
        cluster.cli("backup", "run", volume, "--wait")
    cluster.cli("node", "uncordon", "h3")
    placement = {"nodeSelector": {"cloudless.io/node": "h1"}}
    job = build_manifest("report", command=["sleep", "3600"], schedule={"cron": "@yearly"}, placement=placement)
    cluster.cli("workload", "apply", "-f", "-", stdin=job)
    cluster.cli("workload", "run", "report", "--no-wait")
    wait_until(lambda: find_running_tasks(cluster, "report"), period_s=1)
    cluster.cli("cluster", "transfer-leader", "h1")


def list_problem_ids(cluster):
    return [problem["id"] for problem in cluster.find_status()["clusterProblems"]]


@scenario(82, needs=NEEDS, budget_s=BUDGET_S + NOTIFY_WITHIN_S)
def test_a_power_cut_sends_one_notification_and_one_all_clear(trial, cluster):
    deploy_on_h1(cluster, trial.root / "recovery.key")
    with Webhook(GATEWAY) as webhook, Mailbox(GATEWAY) as mailbox:

        def expect_message(figure, number):
            started_s = time.monotonic()
            while min(len(webhook.messages), len(mailbox.messages)) < number:
                assert time.monotonic() - started_s < NOTIFY_WITHIN_S, cluster.run("status").stdout
                time.sleep(1)
            trial.figure(figure, time.monotonic() - started_s)
            trial.note(f"the webhook received {webhook.messages[-1]}")

        cluster.cli("notify", "add", "hook", webhook.url)
        cluster.cli("notify", "add", "mail", mailbox.url)
        assert list_problem_ids(cluster) == []
        cluster.hosts["h1"].cut_power()
        expect_message("notification_s", 1)
        assert find_running_tasks(cluster, "web").keys() - {"h1"}, "the site must not be down"
        assert cluster.run("backup", "run", "app.data.0", "--wait", "--wait-timeout", "10").returncode != 0
        cluster.hosts["h1"].switch_on()
        expect_message("all_clear_s", 2)
        # The all-clear lists the only remaining problem, so no further message can be waiting for its delay.
        assert list_problem_ids(cluster) == ["run-failed/default/report"]
        time.sleep(2 * PERIOD_S)
    for receiver in (webhook, mailbox):
        alert, all_clear = receiver.titles
        assert alert.startswith("cloudless: Critical: node h1 is offline, so visitors whose DNS points to h1")
        assert all_clear.startswith("cloudless: Resolved: node h1 is offline")
        assert not any(title.endswith(" more)") for title in receiver.titles)
        assert "default/db is waiting for h1" in receiver.messages[0]["message"]
        assert "Remaining: run 1 of default/report failed" in receiver.messages[1]["message"]
