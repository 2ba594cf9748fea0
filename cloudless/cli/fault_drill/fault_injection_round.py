"""Run one round of a fault-injection drill. A round applies load, injects a fault, repairs it, waits for recovery and
verifies the results.

::

    load running ─► ≥ 20 writes ─► fault ─► repair (restart the killed process) ─► recovered? ─► verify
                                     '── leader gap, write gap and agent reconnect time are measured from here

The cluster has recovered when every agent has sent a new heartbeat, three voters are running, every coordinator
responds, the digests are equal at one revision, and all nodes are READY.
"""

from __future__ import annotations

import asyncio
import signal
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from cloudless.adapters.etcd_process.pidfile import ProcessIdentity
from cloudless.cli.dev import processes
from cloudless.cli.dev.processes import ProcessTable
from cloudless.cli.dev.status import process_rows
from cloudless.cli.fault_drill.health import HealthChecker
from cloudless.cli.fault_drill.http_prober import Prober
from cloudless.cli.fault_drill.leader_observer import LeaderObserver
from cloudless.cli.fault_drill.recovery_checks import (
    find_restarted_tasks,
    find_stale_reads,
    running_tasks,
    wait_for_surplus_tasks,
)
from cloudless.cli.fault_drill.report import (
    WRITES_BEFORE_FAULT_MIN,
    DrillFault,
    DrillRound,
    find_term_regressions,
    leader_gap_s,
    leaders_by_term,
    longest_gap_s,
    lost_writes,
)
from cloudless.cli.fault_drill.write_history import History
from cloudless.cli.fault_drill.write_load import Writer
from cloudless.client.transport.async_client import AsyncClient
from cloudless.client.transport.rpc_catalog import LIST_MEMBERS, TRANSFER_LEADER
from cloudless.errors import CloudlessError, MemberFailed, NoQuorum
from cloudless.rpc.v1.cluster_pb2 import ListMembersRequest, TransferLeaderRequest

_LOAD_TIMEOUT_S = 10.0
_NEW_LEADER_WAIT_S = 10.0
_TAIL_S = 1.0
_POLL_S = 0.02
_HISTORY_TIMEOUT_S = 10.0


@dataclass(slots=True)
class DrillHarness:
    """The clients, load generators and observers that are shared by all rounds of a drill."""

    table: ProcessTable
    client: AsyncClient
    clients: dict[str, AsyncClient]
    writer: Writer
    prober: Prober
    observer: LeaderObserver
    history: History
    health: HealthChecker
    workload: tuple[str, str]
    settle_s: float
    verified: int = 0
    notes: list[str] = field(default_factory=list)


async def run_round(stage: DrillHarness, number: int, kind: DrillFault) -> DrillRound:
    """Inject one fault into the cluster and measure the recovery. Cluster failures are reported as findings, not as
    exceptions.
    """
    await wait_for_surplus_tasks(stage.client, *stage.workload, stage.settle_s)
    before = await running_tasks(stage.client, *stage.workload)
    await stage.prober.set_targets({address for task in before.values() for address in task.addresses})
    first_ack, first_probe, first_sighting = (
        len(stage.writer.acks),
        len(stage.prober.probes),
        len(stage.observer.sightings),
    )
    uncertain, refused = stage.writer.uncertain, len(stage.writer.refusals) + len(stage.history.refusals)
    await _wait_until(lambda: len(stage.writer.acks) - first_ack >= WRITES_BEFORE_FAULT_MIN, _LOAD_TIMEOUT_S)
    writes_before = len(stage.writer.acks) - first_ack
    leader_id, term = _get_leader(stage)
    target = await _choose_target(stage, kind, leader_id, number, [task.node_id for task in before.values()])

    fault_s = time.monotonic()
    await _FAULTS[kind](stage, target, term)
    # Wait for this first: a killed agent's node stays READY until its heartbeat times out, which would look healthy.
    reconnected = await _wait_until(lambda: _reconnected_s(stage, fault_s) is not None, stage.settle_s)
    settled_s = await stage.health.wait_settled(max(0.0, fault_s + stage.settle_s - time.monotonic()))
    await asyncio.sleep(_TAIL_S)
    end_s = time.monotonic()

    sightings = stage.observer.sightings[first_sighting:]
    leaders = leaders_by_term(sightings)
    probes = stage.prober.probes[first_probe:]
    findings = [*stage.health.findings(), *find_term_regressions(sightings), *(await stage.health.leader_metrics())]
    findings += [*stage.writer.refusals, *stage.history.refusals][refused:]
    return DrillRound(
        number=number,
        kind=kind,
        target=target,
        leader_gap_s=leader_gap_s(sightings, fault_s, term),
        write_gap_s=longest_gap_s([a.acked_s for a in stage.writer.acks[first_ack:]], fault_s, end_s),
        agent_reconnect_s=_reconnected_s(stage, fault_s) if reconnected else None,
        settle_s=settled_s - fault_s if settled_s else None,
        tasks_watched=len(before),
        tasks_restarted=tuple(await find_restarted_tasks(stage.client, *stage.workload, before)),
        http_requests=len(probes),
        http_failures=sum(bool(p.failure) for p in probes),
        writes_before_fault=writes_before,
        writes_acked=len(stage.writer.acks) - first_ack,
        writes_uncertain=stage.writer.uncertain - uncertain,
        writes_lost=tuple(await _find_lost_writes(stage)),
        terms=tuple(leaders),
        leaders=leaders,
        rss_mb={row.name: round(row.rss_mb, 1) for row in process_rows(stage.table) if row.pid},
        findings=tuple(findings),
    )


# --- before the fault ---------------------------------------------------------------------------


def _get_leader(stage: DrillHarness) -> tuple[str, int]:
    newest = stage.observer.newest()
    if newest is None or not newest.leader_id:
        raise NoQuorum("no coordinator reports a leader", hint="run `cloudless dev status` to diagnose the problem")
    return newest.leader_id, newest.term


async def _choose_target(
    stage: DrillHarness, kind: DrillFault, leader_id: str, number: int, busy_nodes: list[str]
) -> str:
    if kind is DrillFault.KILL_RAFT_LEADER:
        members = (await stage.client.call(LIST_MEMBERS, ListMembersRequest())).members
        return next((member.name for member in members if member.raft_leader), leader_id)
    if kind is not DrillFault.KILL_AGENT:
        return leader_id
    # Prefer agents that run tasks, because they test more. Select them round-robin.
    agents = sorted(set(busy_nodes)) or [plan.name for plan in stage.table.layout.agents]
    return agents[number % len(agents)]


# --- faults, each with its repair ---------------------------------------------------------------


async def _kill_leader(stage: DrillHarness, target: str, term: int) -> None:
    etcd = stage.table.find_etcd_process(target)
    _kill(stage.table.list_running().get(target), target)
    _kill(etcd, f"{target}/etcd")
    # Restart only after a new leader is elected, because that is the case to measure.
    await _wait_until(lambda: _has_newer_leader(stage, term), _NEW_LEADER_WAIT_S)
    await _start(stage, target)


async def _kill_raft_leader(stage: DrillHarness, target: str, _: int) -> None:
    etcd, acks = stage.table.find_etcd_process(target), len(stage.writer.acks)
    _kill(stage.table.list_running().get(target), target)
    _kill(etcd, f"{target}/etcd")
    # Restart only after the rest of the cluster has accepted writes without this member.
    await _wait_until(lambda: len(stage.writer.acks) >= acks + WRITES_BEFORE_FAULT_MIN, _NEW_LEADER_WAIT_S)
    await _start(stage, target)


async def _kill_agent(stage: DrillHarness, target: str, _: int) -> None:
    _kill(stage.table.list_running().get(target), target)
    await _start(stage, target)


async def _kill_etcd(stage: DrillHarness, target: str, _: int) -> None:
    # No repair is needed, because the coordinator restarts its etcd.
    _kill(stage.table.find_etcd_process(target), f"{target}/etcd")


async def _transfer(stage: DrillHarness, _: str, __: int) -> None:
    try:
        await stage.client.call(TRANSFER_LEADER, TransferLeaderRequest())
    except CloudlessError as error:
        stage.notes.append(f"the leadership transfer failed with {error.code}: {error.message}")


_FAULTS: dict[DrillFault, Callable[[DrillHarness, str, int], Awaitable[None]]] = {
    DrillFault.KILL_LEADER: _kill_leader,
    DrillFault.KILL_RAFT_LEADER: _kill_raft_leader,
    DrillFault.KILL_AGENT: _kill_agent,
    DrillFault.KILL_ETCD: _kill_etcd,
    DrillFault.TRANSFER: _transfer,
}


def _kill(process: ProcessIdentity | None, name: str) -> None:
    if process is None or not processes.send(process, signal.SIGKILL):
        raise MemberFailed(
            f"process {name} is not running, so it cannot be killed",
            hint="run `cloudless dev status` to list the running processes",
        )


async def _start(stage: DrillHarness, name: str) -> None:
    await _wait_until(lambda: name not in stage.table.list_running(), 5.0)
    stage.table.start(name)


# --- after the fault ----------------------------------------------------------------------------


def _has_newer_leader(stage: DrillHarness, term: int) -> bool:
    newest = stage.observer.newest()
    return newest is not None and newest.term > term and bool(newest.leader_id)


def _reconnected_s(stage: DrillHarness, fault_s: float) -> float | None:
    """Return how many seconds the agents took to reconnect after the fault.

    An agent has reconnected when it sends a heartbeat. Return None if any agent has not reconnected.
    """
    heartbeats = [stage.observer.first_heartbeat_after(plan.name, fault_s) for plan in stage.table.layout.agents]
    times = [at for at in heartbeats if at is not None]
    return max(times) - fault_s if len(times) == len(heartbeats) else None


async def _find_lost_writes(stage: DrillHarness) -> list[str]:
    """Return the acknowledged writes that the cluster has lost.

    A write is lost if it is missing from the recorded history or from any coordinator. The history is checked only for
    writes since the previous call.
    """
    acks = stage.writer.acks[stage.verified :]
    newest = max((ack.revision for ack in acks), default=0)
    if not await stage.history.wait_for(newest, _HISTORY_TIMEOUT_S):
        return [f"timed out waiting for the coordinators to send the changes up to revision {newest}"]
    stage.verified += len(acks)
    lost = lost_writes(acks, stage.history.values, stage.history.gaps)
    return lost + await find_stale_reads(stage.clients, stage.writer.last_acks())


async def _wait_until(done: Callable[[], bool], timeout_s: float) -> bool:
    deadline_s = time.monotonic() + timeout_s
    while not done():
        if time.monotonic() > deadline_s:
            return False
        await asyncio.sleep(_POLL_S)
    return True
