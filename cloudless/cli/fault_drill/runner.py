"""Run a fault-injection drill against a running dev cluster.

During the rounds, a writer generates load, a prober checks every replica, an observer polls every coordinator, and a
recorder keeps the history of all writes. `fault_injection_round` injects the faults, and `report` evaluates the
results.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from dataclasses import dataclass

import click

from cloudless.adapters.grpc.channel import INSECURE, Dialer
from cloudless.cli.dev.cluster_layout import Layout
from cloudless.cli.dev.processes import ProcessTable
from cloudless.cli.dev.tls_identities import load_credentials
from cloudless.cli.fault_drill.fault_injection_round import DrillHarness, run_round
from cloudless.cli.fault_drill.health import HealthChecker
from cloudless.cli.fault_drill.http_prober import Prober
from cloudless.cli.fault_drill.leader_observer import LeaderObserver
from cloudless.cli.fault_drill.report import DrillFault, DrillReport, DrillRound, format_round
from cloudless.cli.fault_drill.write_history import History
from cloudless.cli.fault_drill.write_load import Writer
from cloudless.client.transport.async_client import AsyncClient
from cloudless.client.transport.rpc_catalog import GET_DIGEST, GET_WORKLOAD
from cloudless.errors import NotFound, WaitTimeout
from cloudless.rpc.v1.cluster_pb2 import GetDigestRequest
from cloudless.rpc.v1.workload_pb2 import GetWorkloadRequest

__all__ = ["DrillFault", "DrillSettings", "run_drill"]

HEALTHY_TIMEOUT_S = 30.0
"""How long to wait for the cluster to become healthy before the first round."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DrillSettings:
    """The settings of a drill.

    The drill cycles through `kinds` for `rounds` rounds and monitors the replicas of `workload` ([namespace/]name).
    """

    rounds: int = 8
    kinds: tuple[DrillFault, ...] = tuple(DrillFault)
    workload: str = "hello"
    settle_s: float = 60.0


def run_drill(table: ProcessTable, settings: DrillSettings) -> DrillReport:
    """Run a fault-injection drill and return its report. Raises a typed error if the cluster is not healthy at the
    start.
    """
    return asyncio.run(_drill(table, settings))


async def _drill(table: ProcessTable, settings: DrillSettings) -> DrillReport:
    namespace, slash, name = settings.workload.rpartition("/")
    workload = (namespace, name) if slash else ("default", settings.workload)
    async with AsyncExitStack() as stack:
        dialler = _dialler(table.layout)
        client = await stack.enter_async_context(AsyncClient(table.layout.api_addresses, 10.0, dialler))
        clients = {
            plan.name: await stack.enter_async_context(AsyncClient((address,), 5.0, dialler))
            for plan, address in zip(table.layout.coordinators, table.layout.api_addresses, strict=True)
        }
        health = HealthChecker(table.layout, clients)
        await _require_healthy(client, health, workload)
        stage = await _start_harness(stack, table, client, clients, health, workload, settings.settle_s)
        rounds = await _run_rounds(stage, settings)
    notes = [*dict.fromkeys(stage.notes)]
    notes += [
        f"the history of revisions {a} to {b} is missing, so only the latest values were verified, not every write"
        for a, b in stage.history.gaps
    ]
    return DrillReport(tuple(rounds), tuple(notes))


def _dialler(layout: Layout) -> Dialer:
    credentials = load_credentials(layout)
    return INSECURE if credentials is None else Dialer(lambda: credentials)


async def _require_healthy(client: AsyncClient, health: HealthChecker, workload: tuple[str, str]) -> None:
    if await health.wait_settled(HEALTHY_TIMEOUT_S) is None:
        raise WaitTimeout(
            f"cannot start the fault injection test because the cluster is unhealthy: {'; '.join(health.findings())}",
            hint="run `cloudless dev status` for details, and `cloudless dev start NAME` to start a stopped process",
        )
    try:
        await client.call(GET_WORKLOAD, GetWorkloadRequest(namespace=workload[0], name=workload[1]))
    except NotFound as error:
        raise NotFound(
            f"the drill cannot find the workload that it should monitor: {error.message}",
            hint="run `cloudless workload apply -f example:hello`, or select another workload with --workload",
        ) from error


async def _start_harness(
    stack: AsyncExitStack,
    table: ProcessTable,
    client: AsyncClient,
    clients: dict[str, AsyncClient],
    health: HealthChecker,
    workload: tuple[str, str],
    settle_s: float,
) -> DrillHarness:
    newest = await client.call(GET_DIGEST, GetDigestRequest())
    # Use a separate client, so that the writers' failures do not change its preferred coordinator.
    watch_client = await stack.enter_async_context(
        AsyncClient(table.layout.api_addresses, 10.0, _dialler(table.layout))
    )
    stage = DrillHarness(
        table,
        client,
        clients,
        Writer(client),
        Prober(),
        LeaderObserver(clients),
        History(watch_client, newest.revision + 1),
        health,
        workload,
        settle_s,
    )
    recording = asyncio.create_task(stage.history.record())
    stack.push_async_callback(_cancel_task, recording)
    stage.observer.start()
    stack.push_async_callback(stage.observer.stop)
    stage.writer.start()
    stack.push_async_callback(stage.writer.stop)
    stack.push_async_callback(stage.prober.set_targets, set())
    return stage


async def _cancel_task(task: asyncio.Task[None]) -> None:
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


async def _run_rounds(stage: DrillHarness, settings: DrillSettings) -> list[DrillRound]:
    rounds = []
    for index in range(settings.rounds):
        done = await run_round(stage, index + 1, settings.kinds[index % len(settings.kinds)])
        rounds.append(done)
        click.echo(format_round(done), err=True)
        if done.settle_s is None:
            # Injecting another fault into a cluster that has not recovered would give meaningless results.
            break
    return rounds
