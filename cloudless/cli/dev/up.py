"""Start a dev cluster and wait until it is ready.

Each step reports what it is waiting for. On failure, the cause is reported and the cluster is cleaned up.

::

    etcd found ─► coordinators started ─► coordinator-1 responds ─► (TLS: identities) ─► agents started
      ─► three voters ─► leader elected ─► three nodes READY ─► workload running
"""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import dataclass

from cloudless.cli.dev.foreground_monitor import defer_signals
from cloudless.cli.dev.preflight import require_ready, save_port_offset
from cloudless.cli.dev.processes import ProcessTable
from cloudless.cli.dev.tls_identities import (
    activate_context,
    build_context,
    create_admin,
    create_agent_tokens,
    load_credentials,
    prepare_bootstrap,
)
from cloudless.cli.output.progress import Detail, Progress
from cloudless.client.operations.cluster.members import list_members
from cloudless.client.operations.cluster.status import get_status
from cloudless.client.operations.nodes import list_nodes
from cloudless.client.operations.workloads.queries import get_workload
from cloudless.client.transport.rpc_catalog import APPLY_WORKLOAD
from cloudless.client.transport.sync_client import Client
from cloudless.errors import CloudlessError, WaitTimeout
from cloudless.rpc.v1.workload_pb2 import ApplyWorkloadRequest

_HEARTBEAT_AGE_S_MAX = 3.0
_POLL_S = 0.1

ReadinessCheck = Callable[[], str]
"""A readiness check. It returns a description of what is still pending, or "" when ready."""


@dataclass(frozen=True, slots=True)
class StartOptions:
    """Options for starting a dev cluster.

    `manifest` is applied once the nodes are ready, unless it is empty. `timeout_s` limits the entire startup.
    """

    manifest: str = ""
    timeout_s: float = 90.0


class Starter:
    """Runs the startup sequence of a dev cluster."""

    def __init__(self, table: ProcessTable, progress: Progress, start: StartOptions) -> None:
        self._table = table
        self._progress = progress
        self._start = start
        self._deadline_s = time.monotonic() + start.timeout_s
        self._tls = table.layout.tls

    def run(self) -> None:
        """Start the dev cluster's coordinators and agents, and wait until the cluster is ready.

        Raises typed errors. On failure, the caller must stop the processes that were started.
        """
        layout = self._table.layout
        require_ready(self._table)
        self._find_etcd()
        prepare_bootstrap(layout)
        save_port_offset(layout)
        self._start_all([c.name for c in layout.coordinators], "coordinators started")
        self._wait("coordinator-1 responds", self._check_first_coordinator)
        if self._tls:
            self._wait("identities created", self._create_identities)
        with Client(layout.api_addresses, 2.0, load_credentials(layout)) as self._client:
            self._start_all([a.name for a in layout.agents], "agents started")
            self._wait("three voters", self._check_voters)
            self._wait("leader elected", self._check_leader)
            self._wait("three nodes READY", self._check_nodes)
            if self._start.manifest:
                self._apply()
        if previous := activate_context(layout):
            dev_context = build_context(layout).name
            self._progress.print_line(
                f"switched to context {dev_context} while the dev cluster is running. To use your previous context, "
                f"pass `--context {previous}`"
            )

    def _find_etcd(self) -> None:
        # A download can block for minutes. The import is local because the package is slow to import.
        from cloudless.etcd.binary_lookup import SearchOptions, find

        with self._progress.step("etcd found") as detail:
            found = find(SearchOptions(report=self._progress.report(detail)))
            self._table.etcd_binary = str(found.path)
        self._progress.print_line(f"    {found.version} from {found.source}")
        self._deadline_s = time.monotonic() + self._start.timeout_s  # the download does not count toward the timeout

    def _start_all(self, names: list[str], goal: str) -> None:
        with self._progress.step(goal) as detail:
            for name in names:
                with defer_signals():
                    process = self._table.start(name)
                detail(f"{name} is pid {process.pid}")

    def _wait(self, goal: str, check: ReadinessCheck) -> None:
        with self._progress.step(goal) as detail:
            self._poll(goal, check, detail)

    def _poll(self, goal: str, check: ReadinessCheck, detail: Detail) -> None:
        missing = ""
        while True:
            self._require_all_alive()
            try:
                missing = check()
            except CloudlessError as error:
                if not error.retryable:
                    raise
                missing = error.message
            if not missing:
                return
            detail(missing)
            if time.monotonic() > self._deadline_s:
                raise WaitTimeout(
                    f"timed out after {self._start.timeout_s:g} s waiting for the cluster to become ready (step "
                    f'"{goal}"): {missing}\n{self._tail_relevant_log(missing)}',
                    hint=f"on a slow machine, try --timeout 300; the logs are in {self._table.layout.state_dir}",
                )
            time.sleep(_POLL_S)

    def _require_all_alive(self) -> None:
        running = self._table.list_running()
        for name, process in self._table.identities().items():
            if name not in running:
                raise self._table.build_startup_error(name, process.pid)

    def _tail_relevant_log(self, missing: str) -> str:
        suspect = next((name for name in self._table.layout.names if name in missing), "coordinator-1")
        return f"end of {suspect}'s log:\n{self._table.read_log_tail(suspect)}"

    # --- readiness checks: each returns what is still pending ---

    def _check_first_coordinator(self) -> str:
        first = self._table.layout.api_addresses[0]
        with Client((first,), 1.0, load_credentials(self._table.layout)) as client:
            get_status(client)
        return ""

    def _create_identities(self) -> str:
        create_admin(self._table.layout)
        create_agent_tokens(self._table.layout)
        return ""

    def _check_voters(self) -> str:
        members = list_members(self._client).members
        voters = {m.name for m in members if m.started and not m.learner}
        missing = [c.name for c in self._table.layout.coordinators if c.name not in voters]
        learning = [m.name for m in members if m.learner]
        text = f"{len(voters)} of 3, missing {', '.join(missing)}" if missing else ""
        return text + (f" ({', '.join(learning)} catching up)" if missing and learning else "")

    def _check_leader(self) -> str:
        response = get_status(self._client)
        return "" if response.header.leader_id else "; ".join(response.problems) or "no leader yet"

    def _check_nodes(self) -> str:
        # Require a recent heartbeat, because state from an earlier run may still show a node as READY.
        nodes = {
            n.id: n.phase if 0 <= n.last_heard_s < _HEARTBEAT_AGE_S_MAX else "no heartbeat yet"
            for n in list_nodes(self._client)
        }
        missing = [
            f"{a.name} {nodes.get(a.name, 'not enrolled')}"
            for a in self._table.layout.agents
            if nodes.get(a.name) != "READY"
        ]
        return ", ".join(missing)

    def _apply(self) -> None:
        with self._progress.step("workload running") as detail:
            applied = self._client.call(APPLY_WORKLOAD, ApplyWorkloadRequest(manifest=self._start.manifest)).results
            for result in applied:
                self._poll("workload running", lambda r=result: self._check_workload(r.namespace, r.name), detail)  # type: ignore[misc]

    def _check_workload(self, namespace: str, name: str) -> str:
        summary = get_workload(self._client, namespace, name).workload.summary
        done = summary.running == summary.desired == summary.updated
        return "" if done else f"{name}: {summary.running} of {summary.desired} running"
