"""The setup that `test_diagnosis` shares with other test modules."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from datetime import date
from typing import Any

from cloudless.core.cluster.seeds.host_address import AddressChange
from cloudless.core.model import NodeNetwork
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.doctor import (
    ClusterFacts,
    CoordinatorFacts,
    DataDirFacts,
    DiskFacts,
    Facts,
    HostFacts,
    MemberFacts,
    PortFacts,
    StoreFacts,
    diagnose,
)
from cloudless.core.monitoring.doctor.facts import (
    BalanceFacts,
    CertificateFacts,
    NodeNetworkFacts,
    PortConflictFacts,
    SlowRouteFacts,
    VolumeFacts,
    WorkloadPortFacts,
)
from cloudless.core.monitoring.loss_report import LossReport, NameOutcome

GIB = 1 << 30
UNCHECKED_NAME = NameOutcome(namespace="shop", host="a.test", outcome="not-checked")
IDS = ("c1", "c2", "c3")
MEMBERS = tuple(
    MemberFacts(id=number, name=id, peer_urls=(f"http://{id}:3000",), raft_leader=number == 2)
    for number, id in enumerate(IDS, 1)
)
DISK = DiskFacts(
    path="/data", free_bytes=50 * GIB, total_bytes=100 * GIB, free_inodes=900, total_inodes=1000, fsync_p99_ms=3.0
)
STORE = StoreFacts(
    member_id=1, cluster_id=9, version="3.5.33", size_bytes=20 << 20, in_use_bytes=15 << 20, quota_bytes=2 * GIB,
    leader_id=2, raft_term=4, raft_index=1000, applied_index=1000,
)  # fmt: skip
DATA = DataDirFacts(
    path="/data", state="present", node_id="c1", expected_id="c1", member_id="1", cluster_id="9", disk=DISK,
    etcd_version="3.5.33", last_etcd_version="3.5.33", db_bytes=1, wal_bytes=1,
)  # fmt: skip
HOST = HostFacts(
    memory_bytes=8 * GIB, memory_free_bytes=4 * GIB, swap_used_bytes=0, open_files_max=65536, clock_synchronised=True,
    etcd_path="/usr/bin/etcd", etcd_version="3.5.33", etcd_verdict="ok", disk=DISK,
)  # fmt: skip
NEW = replace(HOST, role="coordinator", node_id="c4", version="1.2.3")


def coordinator(number: int, **changes: Any) -> CoordinatorFacts:
    id = IDS[number - 1]
    facts = CoordinatorFacts(
        address=f"{id}:8080", id=id, version="1.2.0", etcd_version="3.5.33", etcd_verdict="ok", phase="member",
        health="ok", staleness_s=0.1, leader_id="c1", term=70, cluster_id="kl", etcd_cluster_id=9, revision=500,
        digest="abcd", digest_revision=500, linked=tuple(other for other in IDS if other != id), known=IDS,
        nodes_total=2, nodes_ready=2, workloads_total=3, members=MEMBERS, store=replace(STORE, member_id=number),
        disk=DISK, profile="default", clock_offset_s=0.01, etcd_phase="running", open_files_max=65536,
    )  # fmt: skip
    return replace(facts, **changes)


def cluster(*changed: CoordinatorFacts, **changes: Any) -> Facts:
    """Return a healthy cluster but for the coordinators given, and with `changes` to all others."""
    by_id = {one.id: one for one in changed}
    ones = [by_id.get(id) or coordinator(number, **changes) for number, id in enumerate(IDS, 1)]
    others = [one for one in changed if one.id not in IDS]
    return Facts(cluster=ClusterFacts(coordinators=(*ones, *others), elections=1, elections_within_s=600.0))


def build_dated_facts(version, today):
    facts = cluster(version=version)
    return replace(facts, cluster=replace(facts.cluster, today=today))


def all_are(**changes: Any) -> Facts:
    return cluster(**changes)


def data(**changes: Any) -> Facts:
    return Facts(datadir=replace(DATA, **changes))


def with_certificate(**fields: Any) -> Facts:
    return Facts(cluster=replace(_whole(), certificates=(CertificateFacts(host="a.test", problem="no", **fields),)))


def host(**changes: Any) -> Facts:
    return Facts(host=replace(HOST, **changes))


def silent(number: int, error: str = "connection refused") -> CoordinatorFacts:
    return CoordinatorFacts(address=f"c{number}:8080", id=f"c{number}", error=error)


def store(**changes: Any) -> StoreFacts:
    return replace(STORE, **changes)


NO_LEADER = store(leader_id=0)
ALARM = ("NOSPACE of 1",)
LEARNER = (*MEMBERS, MemberFacts(id=4, name="c4", peer_urls=("http://c4:3000",), learner=True, answers=True))
UNSTARTED = (*MEMBERS, MemberFacts(id=4, peer_urls=("http://c4:3000",), learner=True, started=False))
DEAD = (*MEMBERS[:2], replace(MEMBERS[2], answers=False))


def network(is_left_open=False, host_port=0, published=0, on_loopback=False, **told: Any) -> Facts:
    port = WorkloadPortFacts(
        workload="a/db", name="sql", host_port=host_port, published=published, is_left_open=is_left_open
    )
    node = NodeNetworkFacts(id="n1", network=NodeNetwork(**told), on_loopback=on_loopback)
    return Facts(cluster=replace(cluster().cluster, networks=(node,), workload_ports=(port,)))


def advertised(*hosts: str) -> Facts:
    nodes = tuple(
        NodeNetworkFacts(id=f"n{index}", network=NodeNetwork(), host=host) for index, host in enumerate(hosts)
    )
    return Facts(cluster=replace(network().cluster, networks=nodes))


def reported(kind: str, severity: str = "error", nodes: tuple[str, ...] = ("n1",)) -> Facts:
    problem = ClusterProblem(id=f"{kind}/n1", kind=kind, severity=severity, message="broken", fix="Fix.", nodes=nodes)
    return Facts(cluster=replace(_whole(), problems=(problem,)))


def with_slow_route() -> Facts:
    route = SlowRouteFacts(route="a.test", message="a.test is slow", fix="Fix.")
    return Facts(cluster=replace(_whole(), slow_routes=(route,)))


def with_unprotected_volume() -> Facts:
    return Facts(cluster=replace(_whole(), volumes=(VolumeFacts(name="db", node_id="n1"),)))


PLANTED: dict[str, Callable[[], Facts]] = {
    "node-failing": lambda: reported("runtime-down"),
    "node-warning": lambda: reported("disk-pressure", "warning"),
    "problems-omitted": lambda: Facts(cluster=replace(_whole(), problems_omitted=3)),
    "data-at-risk": lambda: reported("volume-backup-failed", nodes=()),
    "problem-reported": lambda: reported("coordinator-down", nodes=()),
    "kernel-rules": lambda: reported("nftables-fault"),
    "name-server": lambda: reported("name-server-fault"),
    "proxy-fails": lambda: reported("proxy-fault"),
    "port-unpublished": lambda: reported("port-unpublished"),
    "firewall-blocks": lambda: reported("firewall-blocks"),
    "plain-mode": lambda: network(plain=True, kernel_fault="not root"),
    "no-docker": lambda: Facts(cluster=replace(cluster().cluster,
        networks=(NodeNetworkFacts(id="n1", network=NodeNetwork(), has_docker=False),))),
    "plain-mode-local": lambda: network(plain=True, kernel_fault="loopback", on_loopback=True),
    "task-traffic-unencrypted": lambda: advertised("10.0.0.1", "2a01:4f8::1"),
    "ports-left-open": lambda: network(is_left_open=True),
    "host-port-conflict": lambda: Facts(
        cluster=replace(
            cluster().cluster,
            port_conflicts=(
                PortConflictFacts(task_id="t1", workload="a/web", node_id="n1", number=8080, purpose="the API port"),
            ),
        )
    ),
    "ports-fixed": lambda: network(host_port=5432),
    "ports-published": lambda: network(published=5432),
    "no-coordinator": lambda: Facts(cluster=ClusterFacts(coordinators=(replace(silent(1), id=""),))),
    "coordinator-silent": lambda: cluster(silent(3)),
    "address-unanswered": lambda: cluster(CoordinatorFacts(address="nowhere:8080", error="refused")),
    "denied": lambda: cluster(CoordinatorFacts(address="c3:8080", id="c3", error="a viewer may", denied=True)),
    "not-a-coordinator": lambda: cluster(CoordinatorFacts(address="web:80", error="not gRPC", foreign=True)),
    "waiting-to-form": lambda: cluster(coordinator(3, phase="fresh", waiting_for="waiting to join", health="")),
    "two-clusters": lambda: cluster(coordinator(3, etcd_cluster_id=77, cluster_id="other")),
    "no-quorum": lambda: cluster(
        coordinator(1, store=NO_LEADER, health="unavailable", staleness_s=30.0, leader_id=""), silent(2), silent(3)
    ),
    "no-leader": lambda: all_are(leader_id="", term=0),
    "leader-flapping": lambda: Facts(cluster=replace(_whole(), elections=9)),
    "links-missing": lambda: cluster(coordinator(1, linked=("c2",))),
    "member-down": lambda: cluster(coordinator(3, store=None, store_error="etcd gave no answer", health="")),
    "member-unanswered": lambda: cluster(silent(3), members=DEAD),
    "member-unstarted": lambda: all_are(members=UNSTARTED),
    "learner-stuck": lambda: all_are(members=LEARNER),
    "member-lagging": lambda: cluster(coordinator(3, store=store(member_id=3, raft_index=100, applied_index=100)),
                                      store=store(raft_index=9000, applied_index=9000, member_id=1)),
    "member-removed": lambda: cluster(coordinator(3, etcd_phase="removed")),
    "few-voters": lambda: all_are(members=MEMBERS[:2]),
    "even-voters": lambda: all_are(members=(*MEMBERS, MemberFacts(id=4, name="c1"))),
    "etcd-restarts": lambda: cluster(coordinator(3, etcd_restarts=12, etcd_last_words="panic")),
    "restarted-itself": lambda: cluster(coordinator(3, self_restarts=2, self_restart_reason="stood still")),
    "profiles-differ": lambda: cluster(coordinator(3, profile="wan")),
    "ailing": lambda: cluster(coordinator(1, ailments=(("c3", "has no etcd: exit code 1"),))),
    "nospace": lambda: all_are(store=store(alarms=ALARM)),
    "writes-refused": lambda: all_are(refuses_writes="full", store=store(in_use_bytes=1900 << 20)),
    "near-quota": lambda: all_are(store=store(size_bytes=1600 << 20, in_use_bytes=1500 << 20)),
    "quota-forecast": lambda: all_are(quota_hours_left=5.0),
    "fragmented": lambda: all_are(store=store(size_bytes=200 << 20)),
    "corrupt": lambda: all_are(store=store(alarms=("CORRUPT of 1",))),
    "version-skew": lambda: cluster(coordinator(3, version="1.3.0")),
    "level-unsupported": lambda: all_are(version="0.13.0", feature_level="0.13"),
    "upgrade-unfinished": lambda: all_are(version="1.3.1", feature_level="1.2"),
    "release-old": lambda: build_dated_facts("0.14.0", date(2027, 7, 8)),
    "etcd-skew": lambda: cluster(coordinator(3, etcd_version="3.7.1")),
    "etcd-refused": lambda: cluster(coordinator(3, etcd_version="3.5.4", etcd_verdict="refused", etcd_reason="lossy")),
    "etcd-degraded": lambda: cluster(coordinator(3, etcd_verdict="degraded", etcd_reason="lost events")),
    "etcd-old": lambda: cluster(coordinator(3, etcd_verdict="warn", etcd_reason="ended")),
    "digest-differs": lambda: cluster(coordinator(3, digest="ffff")),
    "quarantined": lambda: all_are(quarantine=(("workloads/default/x", "newer format"),)),
    "set-aside": lambda: cluster(coordinator(3, set_aside=(("workload default/x", "KeyError: 'y'"),))),
    "tasks-unwell": lambda: reported("workload-waiting"),
    "volumes-unprotected": lambda: with_unprotected_volume(),
    "nodes-unbalanced": lambda: Facts(cluster=replace(_whole(), balance=BalanceFacts(
        overloaded_node_ids=("n1",), commands=("cloudless node cordon n1",)))),
    "single-point-of-failure": lambda: Facts(cluster=replace(_whole(), losses=(LossReport(node_ids=("n1",)),))),
    "route-address-not-checked": lambda: Facts(
        cluster=replace(_whole(), losses=(LossReport(node_ids=("n1",), names=(UNCHECKED_NAME,)),))
    ),
    "route-slow": lambda: reported("route-slow", "warning"),
    "responses-slow": with_slow_route,
    "responses-not-checked": lambda: Facts(cluster=replace(_whole(), slow_route_gaps=("node n1: no connection",))),
    "what-if-failed": lambda: Facts(cluster=replace(_whole(), losses_error="the request timed out")),
    "backups-unwell": lambda: reported("backup-missing"),
    "no-ready-node": lambda: all_are(nodes_ready=0),
    "nodes-offline": lambda: reported("node-offline"),
    "node-unreached": lambda: reported("node-unreachable"),
    "nodes-unlimited": lambda: Facts(cluster=replace(_whole(), nodes_unlimited=(("pi-1", "turned off"),))),
    "agents-ahead": lambda: Facts(cluster=replace(_whole(), agents=(("n1", "1.2.9"), ("n2", "1.3.0")))),
    "nodes-cordoned": lambda: all_are(nodes_ready=2, nodes_cordoned=1),
    "node-taken": lambda: replace(cluster(), cluster=replace(cluster().cluster, namesakes=(("n1", "a copy"),))),
    "stale": lambda: cluster(coordinator(3, staleness_s=12.0)),
    "clock-skew": lambda: cluster(coordinator(3, clock_offset_s=-65.0)),
    "disk-full": lambda: cluster(coordinator(3, disk=replace(DISK, free_bytes=100 << 20))),
    "disk-low": lambda: cluster(coordinator(3, disk=replace(DISK, free_bytes=4 * GIB))),
    "inodes-low": lambda: cluster(coordinator(3, disk=replace(DISK, free_inodes=10))),
    "slow-fsync": lambda: cluster(coordinator(3, disk=replace(DISK, fsync_p50_ms=40.0))),
    "read-only": lambda: host(disk=replace(DISK, writable=False)),
    "datadir-missing": lambda: data(exists=False),
    "datadir-unreadable": lambda: data(error="permission denied"),
    "data-lost": lambda: data(state="lost"),
    "data-foreign": lambda: data(state="foreign", node_id=""),
    "data-of-another": lambda: data(node_id="c2"),
    "data-outdated": lambda: data(shortfall="ends at 5, had reached 9"),
    "data-doubted": lambda: data(doubt="a majority has another digest"),
    "marker-unreadable": lambda: data(marker_error="unknown format", state="", node_id=""),
    "permissions": lambda: data(mode=0o755),
    "wrong-owner": lambda: data(owned_by="nobody"),
    "put-aside": lambda: data(asides=(("/data/etcd.outdated-0a", 5 << 20),)),
    "strays": lambda: data(strays=("holiday.jpg",)),
    "address-changed": lambda: Facts(host=HostFacts(address_changes=(("h1", AddressChange("10.0.0.1", "10.0.0.9")),))),
    "orphaned-etcd": lambda: data(orphan_pid=12),
    "etcd-older-than-data": lambda: data(last_etcd_version="3.6.1"),
    "etcd-said": lambda: data(log_last_words="walpb: crc mismatch"),
    "in-use": lambda: data(owner="pid 4 on here", orphan_pid=12),
    "settings-refused": lambda: host(settings_problems=("CLOUDLESS_NODEID: is not a known setting",)),
    "no-identity": lambda: host(role="coordinator", identity_fault="no token"),
    "nobody-to-join": lambda: Facts(host=NEW, cluster=ClusterFacts(coordinators=(silent(1),))),
    "id-taken": lambda: replace(cluster(), host=replace(NEW, node_id="c2")),
    "version-apart": lambda: replace(cluster(), host=replace(NEW, etcd_version="3.7.1")),
    "port-taken": lambda: host(ports=(PortFacts(purpose="the API", address="0.0.0.0:8080", taken_by="pid 3"),)),
    "local-no-leader": lambda: host(stores=(("/data/etcd", NO_LEADER),)),
    "no-etcd": lambda: host(etcd_missing="PATH: has no etcd"),
    "memory-low": lambda: host(role="coordinator", memory_free_bytes=50 << 20),
    "memory-limit": lambda: host(role="agent", memory_limit_bytes=32 << 20),
    "certificate-missing": lambda: with_certificate(),
    "certificate-not-renewed": lambda: with_certificate(usable=True),
    "certificate-expired": lambda: with_certificate(expired=True),
    "memory-unlimited": lambda: host(role="agent", memory_unlimited="turned off"),
    "swapping": lambda: host(swap_used_bytes=GIB),
    "open-files": lambda: host(open_files_max=1024),
    "clock-unsynchronised": lambda: host(clock_synchronised=False),
    "name-unresolved": lambda: host(names_unresolved=("nowhere:8080",)),
    "advertises-loopback": lambda: host(advertises_loopback=("127.0.0.1:8080",)),
}  # fmt: skip


def _whole() -> ClusterFacts:
    whole = cluster().cluster
    assert whole is not None
    return whole


def codes(facts: Facts) -> list[str]:
    return [finding.code for finding in diagnose(facts)]
