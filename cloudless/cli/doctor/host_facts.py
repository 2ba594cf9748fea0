"""Collect facts about the local host and about a coordinator's data directory."""

from __future__ import annotations

import asyncio
import ipaddress
import socket
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from concurrent.futures import TimeoutError as FutureTimeout
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from cloudless import __version__
from cloudless.adapters.etcd.admin_client import EtcdAdmin
from cloudless.adapters.etcd_process.datadir_inspection import inspect_datadir, lock_owner
from cloudless.adapters.etcd_process.port_check import require_free
from cloudless.adapters.host import procfs
from cloudless.adapters.host.disk_stats import FsyncTimes, measure_fsync, measure_space
from cloudless.adapters.host.local_address import DETECTION_TIMEOUT_S, find_local_address
from cloudless.adapters.host.system_stats import inspect_machine
from cloudless.adapters.pki.etcd_files import EtcdFiles
from cloudless.cli.doctor.firewall import find_firewall_commands
from cloudless.cli.doctor.preflight import find_identity_problem, find_memory_limit_problem
from cloudless.cli.options.operating_system import is_linux, require_linux
from cloudless.client.transport.seed_resolution import find_addresses
from cloudless.core.cluster.seeds.addresses import join_address, split_address
from cloudless.core.monitoring.doctor import DataDirFacts, DiskFacts, HostFacts, PortFacts, StoreFacts
from cloudless.errors import BadSettings, CloudlessError, PortInUse, StartupError
from cloudless.etcd.binary_lookup import EtcdNotFound, SearchOptions, find
from cloudless.etcd.flags import TlsFiles
from cloudless.settings import (
    AgentSettings,
    CoordinatorSettings,
    find_unknown_settings,
    read_agent_settings,
    read_coordinator_settings,
)

DISK_TIMEOUT_S = 8.0
RESOLVE_TIMEOUT_S = 3.0
COORDINATOR, AGENT = "coordinator", "agent"
ETCD_TIMEOUT_S = 2.0


def gather_host(role: str, environ: Mapping[str, str]) -> HostFacts:
    """Collect facts about this host. If `role` is set, also run the preflight checks for that role."""
    settings_problems = tuple(map(str, find_unknown_settings(environ)))
    if role:
        require_linux("--preflight")
    if not is_linux():  # No coordinator or agent can run here.
        return HostFacts(settings_problems=settings_problems)
    machine = inspect_machine()
    facts = HostFacts(
        role=role,
        memory_bytes=machine.memory_bytes,
        memory_free_bytes=machine.memory_free_bytes,
        memory_limit_bytes=machine.memory_limit_bytes,
        cpus=machine.cpus,
        swap_used_bytes=machine.swap_used_bytes,
        # Running coordinators report their own limit. This shell's limit matters only for a process that it starts.
        open_files_max=machine.open_files_max if role else -1,
        hostname=socket.gethostname(),
        clock_synchronised=machine.clock_synchronised,
        settings_problems=settings_problems,
    )
    if role:
        return _with_preflight_facts(facts, role, environ)
    stores = tuple(_list_local_members())
    orphans = tuple((pid, path) for pid, path, _ in stores if not _has_owner(path))
    return replace(facts, orphans=orphans, stores=tuple((path, store) for _, path, store in stores if store))


def gather_datadir(path: Path, environ: Mapping[str, str]) -> DataDirFacts:
    """Collect facts about a coordinator's data directory.

    The temporary data that is written to measure the disk is removed afterward.
    """
    require_linux("--data-dir", hint="run the command on the coordinator's host")
    version = _etcd_version(environ)
    data = inspect_datadir(path, environ.get("CLOUDLESS_NODE_ID", ""), version)
    return replace(data, disk=measure_disk(path)) if data.exists else data


def measure_disk(path: Path) -> DiskFacts:
    """Measure the free space and write latency of the disk that contains `path`.

    If the disk hangs, the measurement times out after `DISK_TIMEOUT_S`.
    """
    directory = path
    while not directory.is_dir() and directory != directory.parent:
        directory = directory.parent
    facts = DiskFacts(path=str(directory))
    try:
        space = measure_space(directory)
        facts = replace(
            facts,
            free_bytes=space.free_bytes,
            total_bytes=space.total_bytes,
            free_inodes=space.free_inodes,
            total_inodes=space.total_inodes,
        )
    except OSError:
        return facts
    try:
        times = _call_with_timeout(DISK_TIMEOUT_S, lambda: measure_fsync(directory))
    except OSError:
        return replace(facts, writable=False)
    except FutureTimeout:
        times = FsyncTimes(1000 * DISK_TIMEOUT_S, 1000 * DISK_TIMEOUT_S, 0)
    return replace(facts, writable=True, fsync_p50_ms=times.median_ms, fsync_p99_ms=times.worst_ms)


def _call_with_timeout(timeout_s: float, call):  # type: ignore[no-untyped-def]
    """Run a blocking function in a thread with a timeout, and return its result.

    A thread that hangs is abandoned, because threads cannot be killed.
    """
    pool = ThreadPoolExecutor(1)
    try:
        return pool.submit(call).result(timeout_s)
    finally:
        pool.shutdown(wait=False)


# --- preflight checks for a new coordinator or agent ---


def _with_preflight_facts(facts: HostFacts, role: str, environ: Mapping[str, str]) -> HostFacts:
    settings: CoordinatorSettings | AgentSettings
    try:
        settings = (read_coordinator_settings if role == COORDINATOR else read_agent_settings)(environ)
    except BadSettings as error:
        facts = replace(facts, settings_problems=tuple(map(str, error.problems)))
        return _with_etcd(facts, environ) if role == COORDINATOR else facts
    facts = replace(
        facts,
        disk=measure_disk(settings.data_dir),
        ports=tuple(_check_ports(settings)),
        node_id=settings.node_id,
        version=__version__,
        founds=isinstance(settings, CoordinatorSettings) and bool(settings.bootstrap or settings.bootstrap_expect),
        firewall_cures=find_firewall_commands(settings),
        identity_fault=find_identity_problem(settings),
        memory_unlimited=find_memory_limit_problem(settings) if isinstance(settings, AgentSettings) else "",
    )
    facts = _with_names(facts, settings, environ)
    return (
        _with_etcd(facts, environ, settings.allow_degraded_etcd) if isinstance(settings, CoordinatorSettings) else facts
    )


def find_addresses_to_join(role: str, environ: Mapping[str, str]) -> tuple[str, ...]:
    """Return the coordinator addresses that this host is configured to contact when it joins the cluster. If the host
    is a coordinator, its own address is excluded.
    """
    try:
        if role == AGENT:
            return _resolve_seeds(read_agent_settings(environ).coordinators, environ)
        settings = read_coordinator_settings(environ)
    except BadSettings:
        return ()
    return tuple(
        seed for seed in _resolve_seeds(settings.join_addresses, environ) if seed != settings.advertise_address
    )


def _resolve_seeds(seeds: tuple[str, ...], environ: Mapping[str, str]) -> tuple[str, ...]:
    """Resolve the configured coordinator addresses (seeds) through DNS. If the lookup fails, return the seeds
    unchanged.
    """
    try:
        return find_addresses(seeds, environ)
    except CloudlessError:
        return seeds


def _check_ports(settings: CoordinatorSettings | AgentSettings) -> Iterator[PortFacts]:
    if isinstance(settings, CoordinatorSettings):
        addresses = {
            "the API": settings.bind_address,
            "HTTP": settings.http_address,
            "metrics": settings.metrics_address,
            "etcd peers": settings.raft_bind_address,
            "etcd clients": settings.etcd_client_address,
        }
        if settings.tls:
            addresses["joining"] = settings.enrol_address
    else:
        addresses = {"the agent": settings.listen_address, "metrics": settings.metrics_address}
    for purpose, address in addresses.items():
        yield PortFacts(purpose=purpose, address=address, taken_by=_find_port_owner(purpose, address))


def _find_port_owner(purpose: str, address: str) -> str:
    try:
        require_free(f"tcp://{address}", purpose)
    except PortInUse:
        pid = procfs.listener_of(int(address.rpartition(":")[2]))
        return (
            f"pid {pid} ({' '.join(procfs.argv_of(pid))[:90]})"
            if pid
            else "an unidentified process (it belongs to another user or runs in another container)"
        )
    except StartupError as error:
        return f"an unknown owner (bind failed: {error.message})"
    return ""


def _with_names(
    facts: HostFacts, settings: CoordinatorSettings | AgentSettings, environ: Mapping[str, str]
) -> HostFacts:
    seeds = settings.join_addresses if isinstance(settings, CoordinatorSettings) else settings.coordinators
    own = [_find_advertised_address(settings, seeds)]
    if isinstance(settings, CoordinatorSettings):
        own.append(settings.raft_address)
    others = _resolve_seeds(seeds, environ)
    resolved = {address: _resolve(address.rpartition(":")[0]) for address in (*own, *others)}
    shared = any(ips and not all(map(_is_loopback, ips)) for address, ips in resolved.items() if address in others)
    return replace(
        facts,
        names_unresolved=tuple(address for address, ips in resolved.items() if not ips),
        advertises_loopback=tuple(a for a in own if shared and resolved[a] and all(map(_is_loopback, resolved[a]))),
    )


def _find_advertised_address(settings: CoordinatorSettings | AgentSettings, seeds: tuple[str, ...]) -> str:
    """Return the address that the service will advertise. At its start, it replaces the host name with its own IP."""
    if settings.advertises_host_name:
        with suppress(FutureTimeout):
            if ip := _call_with_timeout(DETECTION_TIMEOUT_S, lambda: find_local_address(seeds)):
                return join_address(ip, split_address(settings.advertise_address)[1])
    return settings.advertise_address


def _resolve(host: str) -> tuple[str, ...]:
    try:
        answers = _call_with_timeout(
            RESOLVE_TIMEOUT_S, lambda: socket.getaddrinfo(host.strip("[]"), None, type=socket.SOCK_STREAM)
        )
    except (OSError, FutureTimeout):
        return ()
    return tuple(sorted({str(answer[4][0]) for answer in answers}))


def _is_loopback(ip: str) -> bool:
    return ipaddress.ip_address(ip.partition("%")[0]).is_loopback


def _with_etcd(facts: HostFacts, environ: Mapping[str, str], allow_degraded: bool = False) -> HostFacts:
    try:
        binary = find(SearchOptions(environ=environ, may_fetch=False, allow_degraded=allow_degraded))
    except EtcdNotFound as error:
        return replace(facts, etcd_missing="; ".join(map(str, error.refused)))
    return replace(
        facts,
        etcd_path=str(binary.path),
        etcd_version=str(binary.version),
        etcd_verdict=binary.assessment.verdict.value,
        etcd_reason=binary.assessment.reason,
    )


def _etcd_version(environ: Mapping[str, str]) -> str:
    try:
        return str(find(SearchOptions(environ=environ, may_fetch=False, sandbox=True)).version)
    except EtcdNotFound:
        return ""


# --- local etcd members ---


def _list_local_members() -> Iterator[tuple[int, str, StoreFacts | None]]:
    """Yield the PID, data directory and status of each local etcd member. The status is None if the query fails."""
    for pid in procfs.pids():
        flags = dict(argument.lstrip("-").split("=", 1) for argument in procfs.argv_of(pid)[1:] if "=" in argument)
        if {"data-dir", "listen-client-urls", "initial-cluster-token"} <= flags.keys():
            url = flags.get("listen-client-http-urls") or flags["listen-client-urls"]
            quota = flags.get("quota-backend-bytes", "0")
            yield (
                pid,
                flags["data-dir"],
                query_member(url, int(quota) if quota.isdigit() else 0, _find_tls_files(flags)),
            )


def _find_tls_files(flags: Mapping[str, str]) -> TlsFiles | None:
    """Return the TLS files for connecting to a coordinator's etcd member. Return None if TLS is disabled.

    The current user may lack permission to read the files.
    """
    if "cert-file" not in flags:
        return None
    files = EtcdFiles(Path(flags["cert-file"]).parent)
    return TlsFiles(cert_file=str(files.client), key_file=str(files.key), ca_file=str(files.client_roots))


def query_member(url: str, quota_bytes: int, tls: TlsFiles | None = None) -> StoreFacts | None:
    """Return the status of the etcd member at `url`, or None if it does not respond."""
    admin = EtcdAdmin(url, tls, read_timeout_s=ETCD_TIMEOUT_S)
    try:
        status = asyncio.run(admin.status())
    except CloudlessError:
        return None
    finally:
        admin.close()
    return StoreFacts(
        member_id=status.member_id,
        cluster_id=status.cluster_id,
        version=status.version,
        size_bytes=status.db_size_bytes,
        in_use_bytes=status.db_in_use_bytes,
        quota_bytes=quota_bytes,
        leader_id=status.leader_id,
        raft_term=status.raft_term,
        raft_index=status.raft_index,
        applied_index=status.raft_applied_index,
        learner=status.is_learner,
        alarms=tuple(f"{alarm.kind} of {alarm.member_id:x}" for alarm in status.alarms),
    )


def _has_owner(etcd_dir: str) -> bool:
    """Return whether the etcd process for `etcd_dir` is supervised by a coordinator.

    Also returns True for a directory that does not belong to a coordinator, so that it is not reported.
    """
    lock = Path(etcd_dir).parent / "lock"
    return not lock.exists() or bool(lock_owner(lock))
