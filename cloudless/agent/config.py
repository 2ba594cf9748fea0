"""Define the agent's built-in limits and intervals, and build the node description that the agent sends to
coordinators.

The settings that users can change are in `cloudless.settings.AgentSettings`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict, dataclass, replace

import cloudless
from cloudless.adapters.host import procfs
from cloudless.adapters.host.hardware import detect_capacity, detect_labels
from cloudless.core.cluster.seeds.addresses import reachable_at
from cloudless.core.model import NodeInfo, Resources
from cloudless.settings import DETECT, AgentSettings

MEMORY_PER_START_MB = 512
"""Docker uses about 35 MB per container start, and a host rarely has more than 10% of its memory free."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentLimits:
    """Limits for the agent's loops, timeouts and queues. Times are in seconds.

    Sessions:

    - `connect_timeout_s` limits the time from dialing to the Welcome message. After `knock_after_s`, the agent checks
      whether the host accepts connections. If it does, the timeout doubles with each failure of that address, up to
      `connect_timeout_max_s`. While a primary session exists, the doubling starts as if `second_failures` failures had
      already occurred.
    - A coordinator is considered failed after `silent_periods_max` heartbeat periods without a message. If the primary
      is the only session, the limit is `silent_periods_alone_max`.
    - Reconnects use exponential backoff with jitter, starting at `retry_first_s`. The maximum delay is `retry_max_s`,
      or `retry_late_max_s` if the coordinator responded too slowly, or `retry_second_max_s` while a primary session
      exists.
    - In large clusters, the announced heartbeat period is longer than `heartbeat_period_default_s`. The second session
      then reconnects after a random delay of up to `second_spread` times the difference, and its initial backoff is
      scaled by the ratio of the two periods.
    - The first connection attempt waits at most `seeds_first_wait_s` for the seed names to be resolved.

    Reports: the agent sends at most one message per `report_gap_s`, with at most `reports_per_message_max` tasks. At a
    few KB per task, this is far below a coordinator's message size limit. Reports that are not acknowledged within
    `report_resend_s` are sent again.

    Probes: each executor starts at most `probe_starts_max` probe commands concurrently. Commands that are already
    running do not count.
    """

    connect_timeout_s: float = 1.5
    connect_timeout_max_s: float = 24.0
    knock_after_s: float = 0.5
    heartbeat_period_default_s: float = 1.0
    heartbeat_period_max_s: float = 60.0
    silent_periods_max: int = 3
    silent_periods_alone_max: int = 10
    retry_first_s: float = 0.2
    retry_max_s: float = 2.0
    retry_late_max_s: float = 15.0
    retry_second_max_s: float = 15.0
    second_spread: float = 2.0
    second_failures: int = 2
    shed_pause_s: float = 2.0
    refused_pause_s: float = 1.0
    foreign_pause_s: float = 30.0
    seeds_first_wait_s: float = 1.0
    addresses_kept_max: int = 256
    report_gap_s: float = 0.05
    report_resend_s: float = 2.0
    reports_per_message_max: int = 200
    message_bytes_max: int = 16 * 1024 * 1024
    starts_max: int = 4
    probe_starts_max: int = 8
    journal_threads_max: int = 4
    journal_retry_s: float = 5.0
    blocker_retry_s: float = 2.0
    wait_retry_s: float = 1.0
    remove_retry_s: float = 5.0
    log_streams_max: int = 64
    execs_max: int = 64
    forwarded_connections_max: int = 100
    volume_copies_max: int = 8
    artifact_copies_max: int = 16
    exit_first_wait_s: float = 1.0
    last_reports_wait_s: float = 1.5
    exit_margin_s: float = 15.0
    port_lowest: int = 20000
    port_highest: int = 32000
    port_tries_max: int = 200


def choose_limits(memory_mb: int) -> AgentLimits:
    """Choose the agent's built-in limits based on the host's memory size.

    A small host starts fewer tasks concurrently.
    """
    return AgentLimits(starts_max=max(1, min(AgentLimits().starts_max, round(memory_mb / MEMORY_PER_START_MB))))


def build_node_info(
    settings: AgentSettings,
    executors: tuple[str, ...],
    agent_id: str,
    features: Mapping[str, str],
    incarnation: int = 0,
) -> NodeInfo:
    """Return the node information that the agent sends in every session.

    `features` maps each feature to the reason why it is unavailable, or to "" if it is available.
    """
    address = settings.advertise_address or settings.listen_address
    return NodeInfo(
        id=settings.node_id,
        name=settings.node_name or settings.node_id,
        type=settings.node_type,
        region=settings.region,
        zone=settings.zone,
        address=address,
        metrics_address=reachable_at(settings.metrics_address, address) if settings.metrics_address else "",
        capacity=_resolve_capacity(settings),
        labels={**detect_labels(), **settings.labels},
        executors=executors,
        version=cloudless.__version__,
        boot_id=read_boot_id(),
        agent_id=agent_id,
        incarnation=incarnation,
        capabilities=(*sorted(name for name, reason in features.items() if not reason), *settings.capabilities),
        unable={name: reason for name, reason in sorted(features.items()) if reason},
    )


def _resolve_capacity(settings: AgentSettings) -> Resources:
    """Return the node's resource capacity. Values that are not configured are detected automatically."""
    configured = asdict(settings.capacity)
    if DETECT not in configured.values():
        return settings.capacity
    detected = asdict(detect_capacity(settings.data_dir))
    return Resources(**{name: detected[name] if amount == DETECT else amount for name, amount in configured.items()})


def read_boot_id() -> str:
    """Return the kernel's boot ID, or "" if it cannot be read."""
    try:
        return procfs.boot_id()
    except OSError:
        return ""


def with_bound_port(settings: AgentSettings, port: int) -> AgentSettings:
    """Return a copy of the agent's settings in which the advertised address has the actual listening port. An
    advertised port of 0 is replaced by `port`, to which the server is bound.
    """
    host, _, advertised = (settings.advertise_address or settings.listen_address).rpartition(":")
    return replace(settings, advertise_address=f"{host}:{port if advertised == '0' else advertised}")
