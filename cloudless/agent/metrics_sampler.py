"""Collect the current values of the agent's metrics from its components.

The metrics are declared in `observability.metrics`. Sampling runs in the event loop at the request of the thread that
handles the scrape. Resource usage is measured on demand (see `agent.tasks.resource_usage`), and the scrape waits for
the measurement with a timeout.
"""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Mapping
from dataclasses import dataclass

from cloudless.adapters.pki.certificate import read_certificates, validity_of
from cloudless.agent.coordinators.contact_monitor import ContactMonitor
from cloudless.agent.coordinators.session_pool import SessionPool
from cloudless.agent.credentials import NodeCredentials
from cloudless.agent.network.service_network import ServiceNetwork
from cloudless.agent.state.disk_space import DiskMonitor
from cloudless.agent.state.node_availability import Reachability
from cloudless.agent.tasks.docker_monitor import DockerMonitor
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.agent.tasks.resource_usage import UsageMeter
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.agent.usage_history.route_sampler import RouteSampler
from cloudless.core.model import NodeInfo, NodeNetwork, Resources
from cloudless.core.network.requests.route_counts import RouteCounts
from cloudless.core.tasks.probes import ProbeAnswer
from cloudless.core.tasks.resource_usage import UNKNOWN
from cloudless.core.tasks.state_transitions import is_final
from cloudless.observability import tracing
from cloudless.observability.metrics_registry import Distribution, Value
from cloudless.rpc.v1 import usage_pb2 as pb

USAGE_TIMEOUT_S = 2.0
FIRST_SESSIONS = 2
STATUS_CLASSES = (1, 2, 3, 4, 5)
"""Each class starts at 0, because a rate would miss the first error of a series that did not exist before."""


@dataclass(frozen=True, slots=True)
class MetricsSampler:
    """Reads metric values from the agent's components."""

    info: NodeInfo
    runner: TaskRunner
    links: SessionPool
    reports: ReportBuffer
    contact: ContactMonitor
    disk_space: DiskMonitor
    docker: DockerMonitor
    meter: UsageMeter
    credentials: NodeCredentials | None
    reach: Reachability
    network: ServiceNetwork
    routes: RouteSampler

    async def sample(self) -> Mapping[str, Value]:
        """Collect the current value of every agent metric. This can take up to `USAGE_TIMEOUT_S`."""
        info_labels: tuple[str, ...] = (self.info.id, self.info.zone, self.info.region, self.info.version)
        return {
            "up": 1.0,
            "info": {info_labels: 1.0},
            **self._sessions(),
            **self._tasks(),
            **self._network(),
            **sample_routes(self.routes.totals),
            **await self._usage(),
            "certificate_expiry_timestamp_seconds": self._certificates(),
            "asyncio_tasks": float(len(asyncio.all_tasks())),
            "trace_spans_dropped": float(tracing.dropped_total()),
        }

    def _sessions(self) -> dict[str, Value]:
        links = self.links
        return {
            "sessions": {"primary": float(links.primary is not None), "warm": float(links.count_warm())},
            "session_ends": {kind.value: float(count) for kind, count in links.ends.items()},
            "reconnects": float(max(0, links.dial_count - FIRST_SESSIONS)),
            "contact_lost_seconds": self.contact.silence_s(),
            "unreached": float(bool(self.reach.fault)),
            "cordoned": float(self.reach.cordoned),
            "reports_waiting": float(self.reports.pending_count),
        }

    def _tasks(self) -> dict[str, Value]:
        runner = self.runner
        live = [task for task in runner.tasks.values() if not is_final(task.state)]
        requested = sum((task.desired.spec.requests for task in live), Resources())
        probes: dict[str, float] = {}
        for (purpose, answer), count in runner.probes.results.items():
            result = "unknown" if answer is ProbeAnswer.UNKNOWN else f"{purpose.value}-{answer.value}"
            probes[result] = probes.get(result, 0.0) + count
        return {
            "tasks": {state.value: float(count) for state, count in runner.count_states().items()},
            "task_starts": float(runner.transitions.starts_total),
            "task_restarts": float(runner.transitions.restarts_total),
            "probes": probes,
            "starts_refused": float(bool(self.disk_space.fault or runner.journal_fault)),
            "docker_available": float(self.docker.offered),
            "capacity_cpu_cores": self.info.capacity.cpu_millicores / 1000,
            "capacity_memory_bytes": float(self.info.capacity.memory_mb << 20),
            "requested_cpu_cores": requested.cpu_millicores / 1000,
            "requested_memory_bytes": float(requested.memory_mb << 20),
        }

    def _network(self) -> dict[str, Value]:
        network = self.network
        status = network.describe() or NodeNetwork()
        faults = {
            "kernel": status.kernel_fault,
            "names": status.names_fault,
            "proxy": status.proxy_fault,
            "ports": status.port_faults,
            "disk": network.files and network.files.fault,
        }
        return {
            "service_map_lag_seconds": network.applier.find_lag_s(),
            "network_fault": {part: float(bool(fault)) for part, fault in faults.items()},
            "task_drains": {outcome: float(count) for outcome, count in network.drain.outcomes.items()},
        }

    async def _usage(self) -> dict[str, Value]:
        try:
            async with asyncio.timeout(USAGE_TIMEOUT_S):
                node_usage = await self.meter.measure()
        except TimeoutError:  # an unresponsive executor must not fail the whole scrape
            unknown_usage = pb.Usage(cpu_millicores=UNKNOWN, memory_bytes=UNKNOWN)
            node_usage = pb.NodeUsage(usage=unknown_usage, disk_free_bytes=UNKNOWN, disk_total_bytes=UNKNOWN)
            node_usage.tasks.add(usage=unknown_usage)
        return {
            "machine_cpu_cores": _cores(node_usage.usage.cpu_millicores),
            "machine_memory_bytes": float(node_usage.usage.memory_bytes),
            "tasks_cpu_cores": _cores(_sum([task.usage.cpu_millicores for task in node_usage.tasks])),
            "tasks_memory_bytes": float(_sum([task.usage.memory_bytes for task in node_usage.tasks])),
            "disk_free_bytes": float(node_usage.disk_free_bytes),
            "disk_size_bytes": float(node_usage.disk_total_bytes),
        }

    def _certificates(self) -> dict[str, float]:
        if self.credentials is None:
            return {}
        credentials = self.credentials()
        return {
            "own": credentials.validity.not_after_ms / 1000,
            "authority": _find_ca_expiry_ms(credentials.roots_pem) / 1000,
        }


def sample_routes(totals: Mapping[tuple[str, str], RouteCounts]) -> dict[str, Value]:
    """`totals` is keyed by the owner and the name of each route."""
    requests: dict[tuple[str, ...], float] = {}
    times: dict[tuple[str, ...], Distribution] = {}
    for (owner, route), counts in totals.items():
        labels = (*owner.split("/"), route)
        for digit in STATUS_CLASSES:
            requests[*labels, f"{digit}xx"] = counts.errors if digit == 5 else counts.by_class[digit]
        times[labels] = Distribution(tuple(counts.buckets), counts.total_ms / 1000)
    return {"route_requests": requests, "route_response_seconds": times}


def _cores(millicores: int) -> float:
    return float(UNKNOWN) if millicores == UNKNOWN else millicores / 1000


def _sum(amounts: list[int]) -> int:
    """Add up metric values, ignoring unknown values. Return UNKNOWN if the list contains only unknown values."""
    known = [amount for amount in amounts if amount != UNKNOWN]
    return sum(known) if known or not amounts else UNKNOWN


@functools.lru_cache(maxsize=4)
def _find_ca_expiry_ms(roots_pem: bytes) -> int:
    """Return the latest expiry time among the trusted CAs. CAs that expire earlier are being rotated out."""
    return max(validity_of(root).not_after_ms for root in read_certificates(roots_pem, "the list of trusted CAs"))
