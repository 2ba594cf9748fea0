"""Have services run, and wait until they do.

The cluster keeps the start order for new tasks of a rollout, but not for more replicas. So a stopped service is started
from here, when what it depends on is ready. One that fails is told of at once; the others are still waited for.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping, Sequence

import click

from cloudless.cli.client.methods import GET_ROLLOUT
from cloudless.cli.client.sync_client import Client
from cloudless.cli.compose.deployed import Deployed, has_ended, is_stopped, list_tasks
from cloudless.cli.compose.orders import restart_workload, start_workload
from cloudless.cli.operations.last_output import show_last_output
from cloudless.cli.operations.rollouts import Goal, judge
from cloudless.cli.operations.waiting import wait_for
from cloudless.core.compose.convert.conversion import convert_project
from cloudless.core.compose.convert.values import Facts
from cloudless.core.compose.project import Project
from cloudless.errors import RolloutFailed, StoreTimeout
from cloudless.rpc.v1.objects_pb2 import START_CONDITION_COMPLETED, START_CONDITION_STARTED, StartAfter
from cloudless.rpc.v1.workload_pb2 import GetRolloutRequest, GetRolloutResponse, Workload

CRASHING_S = 60.0
"""Many a program ends until its database answers, and relies on being started again. For so long that is no failure."""


def run_services(client: Client, services: Mapping[str, Workload], timeout_s: float, renewed: Collection[str]) -> None:
    """Start what is stopped or has ended, and wait until all run or have completed. Raises RolloutFailed, StoreTimeout.

    `services` are in their start order. The `renewed` ones have had their new tasks, and are not started again.
    """
    for service, workload in services.items():
        if service not in renewed and not is_stopped(workload) and has_ended(workload):
            restart_workload(client, workload)
            tell_started_again(service)
    start = _Start(client, services)
    try:
        wait_for(start.look, timeout_s, "running")
    except StoreTimeout as error:
        for name in start.list_open():
            show_last_output(client, start.namespace, name)
        if failed := start.crashing | start.failed:
            raise _explain(start, failed, error.message) from error
        error.hint = "`cloudless compose ps` shows how they go on; --wait-timeout waits longer"
        raise
    if start.failed:
        raise _explain(start, start.failed)


def tell_started_again(service: str) -> None:
    click.echo(f"{service} has ended, and starts again", err=True)


def restart_services(
    client: Client, deployed: Deployed, services: Sequence[str], project: Project | None, timeout_s: float
) -> list[str]:
    """Give services new tasks, and wait until they run. Return them, with those that `project` restarts with them."""
    wanted = set(deployed.choose(services))
    restarts = convert_project(project, Facts()).needs.restarts if project else {}
    for service, workload in deployed.services.items():
        if not is_stopped(workload) and not wanted.isdisjoint(restarts.get(service, ())):
            wanted.add(service)
    chosen = {service: one for service, one in deployed.services.items() if service in wanted}
    for workload in chosen.values():
        if not is_stopped(workload):
            restart_workload(client, workload)
    # A new task would wait for ever for what is stopped.
    stopped = {name: one for name, one in with_awaited(deployed.services, chosen).items() if is_stopped(one)}
    run_services(client, deployed.choose([*chosen, *stopped]), timeout_s, chosen)
    return list(chosen)


def with_awaited(services: Mapping[str, Workload], chosen: Mapping[str, Workload]) -> dict[str, Workload]:
    """Return the chosen services with all that they depend on; `services` are in their start order."""
    wanted = {one.record.name for one in chosen.values()}
    for workload in reversed(list(services.values())):
        if workload.record.name in wanted:
            wanted.update(one.workload for one in workload.record.spec.after)
    return {service: one for service, one in services.items() if one.record.name in wanted}


class _Start:
    """How far services are; all is by the names of their workloads."""

    def __init__(self, client: Client, services: Mapping[str, Workload]) -> None:
        self._client = client
        self.service_of = {one.record.name: service for service, one in services.items()}
        self.namespace = next((one.record.namespace for one in services.values()), "")
        self.failed: dict[str, str] = {}
        self.crashing: dict[str, str] = {}
        self.blocked: set[str] = set()
        self._done: set[str] = set()
        self._seen: dict[str, Workload] = {}
        self._goals: dict[str, Goal] = {}
        self._crashing_s: dict[str, float] = {}
        self._jobs = {
            each.workload
            for one in services.values()
            for each in one.record.spec.after
            if each.condition == START_CONDITION_COMPLETED
        }

    def list_open(self) -> list[str]:
        return [name for name in self.service_of if name not in self._done and name not in self.failed]

    def look(self) -> tuple[bool, None, str]:
        missing = {name: self._advance(name) for name in self.list_open()}
        words = "; ".join(f"{self.service_of[name]}: {what}" for name, what in missing.items() if what)
        return not self.list_open(), None, words

    def _advance(self, name: str) -> str:
        """Return what a workload lacks, "" if it has come to an end."""
        answer = self._client.call(GET_ROLLOUT, GetRolloutRequest(namespace=self.namespace, name=name))
        workload = self._seen[name] = answer.workload
        self.crashing.pop(name, None)
        awaited = [one for one in workload.record.spec.after if not self._is_met(one)]
        try:
            missing = self._start(workload, awaited) if is_stopped(workload) else self._judge(answer)
        except RolloutFailed as error:
            self.failed[name] = error.message + self._tell_ends(name, self._goals[name].generation)
            click.echo(f"{self.service_of[name]} failed", err=True)
            if answer.second_server:  # the task has never run, and the first server's output is irrelevant
                self.blocked.add(name)
            else:
                show_last_output(self._client, self.namespace, name, self._goals[name].generation)
            return ""
        if not missing:
            self._done.add(name)
            click.echo(f"{self.service_of[name]} {_tell_state(workload)}", err=True)
        elif lost := [self.service_of[one.workload] for one in awaited if one.workload in self.failed]:
            self.failed[name] = f"{self.namespace}/{name}: waits for {', '.join(lost)}"
            return ""
        return self._tell_awaited(awaited) if missing and awaited and not workload.summary.updated else missing

    def _tell_awaited(self, awaited: list[StartAfter]) -> str:
        return f"after {', '.join(self.service_of[one.workload] for one in awaited)}"

    def _start(self, workload: Workload, awaited: list[StartAfter]) -> str:
        if awaited:
            return self._tell_awaited(awaited)
        start_workload(self._client, workload)
        return "starting"

    def _judge(self, answer: GetRolloutResponse) -> str:
        record, seen = answer.workload.record, answer.workload.summary
        present = Goal(self.namespace, record.name, record.rollout_generation, record.task_generation)
        goal = self._goals.setdefault(record.name, present)
        if seen.failed and has_ended(answer.workload) and goal == present:
            raise RolloutFailed(f"{goal.words}: has ended and is not restarted")
        if answer.crashing and self._may_recover(record.name):
            self.crashing[record.name] = f"{goal.words}: its tasks crash ({answer.crashing})"
            return f"crashes ({answer.crashing})"
        is_done, missing = judge(answer, goal)
        # More replicas are no rollout, which would wait until they have run for a while.
        if is_done and (answer.available >= seen.desired or not answer.HasField("available")):
            return "has not completed yet" if record.name in self._jobs and seen.active else ""
        return "; ".join(answer.hindrances) or missing.partition(", ")[0]

    def _may_recover(self, name: str) -> bool:
        """Return whether it may be waiting for another service: a job that was over before it began is none."""
        others = self.service_of.keys() - {name} - self._list_jobs_before(name)
        now_s = time.monotonic()
        return bool(others) and now_s - self._crashing_s.setdefault(name, now_s) < CRASHING_S

    def _list_jobs_before(self, name: str) -> set[str]:
        after = self._seen[name].record.spec.after if name in self._seen else ()
        jobs = {one.workload for one in after if one.condition == START_CONDITION_COMPLETED}
        return jobs.union(*map(self._list_jobs_before, jobs))

    def _is_met(self, awaited: StartAfter) -> bool:
        name = awaited.workload
        if name not in self.service_of or name in self._done:
            return True
        begun = name in self.failed or (name in self._seen and self._seen[name].summary.running > 0)
        return begun and awaited.condition == START_CONDITION_STARTED

    def _tell_ends(self, name: str, generation: int) -> str:
        """Return what the node says of the last task that failed: one that never started has printed nothing."""
        tasks = list_tasks(self._client, self.namespace, name)
        failed = [one for one in tasks if one.state == "FAILED" and one.desired.task_generation == generation]
        return "".join(f" (on {one.desired.node_id}: {one.observed.message})" for one in failed[-1:])


def _explain(start: _Start, failed: Mapping[str, str], *more: str) -> RolloutFailed:
    started = [start.service_of[name] for name in failed if name not in start.blocked]
    if started or not failed:
        hint = f"`cloudless compose logs {' '.join(started)}` shows their output"
    else:
        hint = "run one server for each volume, for example with `cloudless compose up -d --scale SERVICE=1`"
    return RolloutFailed("\n".join((*failed.values(), *more)), hint=hint)


def _tell_state(workload: Workload) -> str:
    seen = workload.summary
    if not seen.desired:
        return "has no task: it is scaled to 0, or no node fits it"
    if seen.state == "COMPLETED":
        return "has completed"
    return "runs" if seen.desired == 1 else f"runs, {seen.running} tasks"
