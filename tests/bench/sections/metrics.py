"""Measure the overhead of metrics and the HTTP API on writes, by comparing clusters with and without metrics.

Two clusters run side by side and alternately receive apply requests, as in the section *writes*. The first cluster has
the default settings, and the metrics of its coordinators and etcd members are scraped every few seconds. The
coordinators of the baseline cluster record no metrics and receive no HTTP requests. Tracing is disabled in both.

*CPU time* is the total of all coordinators per write. It is less sensitive than throughput to other load on the
machine. *Change streaming* repeats the measurement with one reader of server-sent events, such as a web page, at each
coordinator of the first cluster.
"""

from __future__ import annotations

import contextlib
import socket
import threading
import urllib.request
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass
from itertools import count

import psutil

from cloudless.cli.dev.cluster_layout import HOST
from cloudless.client.transport.rpc_catalog import APPLY_WORKLOAD
from cloudless.rpc.v1.workload_pb2 import ApplyWorkloadRequest
from tests.bench.bench import Bench
from tests.bench.figures import Figure, at_least, at_most, ratio
from tests.bench.load import Load, Step, run_load
from tests.bench.objects import create_workloads, manifest
from tests.bench.stage import Api, Cluster, dev_cluster

CLIENTS = 64
SCRAPE_INTERVAL_S = 5.0
_TIMEOUT_S = 10.0
_READ_BYTES = 1 << 16


@dataclass(frozen=True, slots=True)
class Sample:
    """One load interval, and the coordinators' CPU time per write, in milliseconds."""

    load: Load
    cpu_ms: float


async def measure(bench: Bench) -> list[Figure]:
    with dev_cluster() as instrumented, dev_cluster(without_metrics=True) as baseline, _scrape_metrics(instrumented):
        async with AsyncExitStack() as stack:
            enabled, disabled = await _Target.start(stack, instrumented), await _Target.start(stack, baseline)
            plain = await _alternate_load(bench, 2 * bench.rounds, {"instrumented": enabled, "baseline": disabled})
            with _stream_changes(instrumented):
                streaming = await _alternate_load(bench, bench.rounds, {"streaming": enabled, "baseline": disabled})
    return _figures(plain, streaming)


async def _alternate_load(bench: Bench, rounds: int, targets: dict[str, _Target]) -> dict[str, list[Sample]]:
    """Alternate the load between the clusters, so that both age equally. The first round is a warm-up."""
    samples: dict[str, list[Sample]] = {name: [] for name in targets}
    for number in range(rounds + 1):
        for name in list(targets) if number % 2 else list(targets)[::-1]:
            sample = await targets[name].measure(bench.slice_s)
            if number:
                samples[name].append(sample)
                bench.say(
                    f"round {number}: {name} {sample.load.rate_per_s:.0f}/s, {sample.cpu_ms:.2f} ms CPU time per write"
                )
    return samples


def _figures(plain: dict[str, list[Sample]], streaming: dict[str, list[Sample]]) -> list[Figure]:
    figures = []
    for name, samples, text in (
        ("instrumented", plain["instrumented"], "with metrics"),
        ("baseline", plain["baseline"], "without metrics"),
        ("streaming", streaming["streaming"], "with metrics and change streaming"),
    ):
        figures.append(
            Figure(f"{name}_rate", f"apply requests from {CLIENTS} concurrent clients, {text}", "1/s", _rates(samples))
        )
        figures.append(Figure(f"{name}_cpu", f"CPU time per apply request, {text}", "ms", _costs(samples)))
    rates, costs = _rates(plain["baseline"]), _costs(plain["baseline"])
    return [
        *figures,
        ratio(
            "rate",
            "apply throughput with metrics, relative to no metrics",
            _rates(plain["instrumented"]),
            rates,
            at_least(0.95),
        ),
        ratio(
            "cpu", "CPU time with metrics, relative to no metrics", _costs(plain["instrumented"]), costs, at_most(1.05)
        ),
        ratio(
            "streaming",
            "apply throughput with metrics and change streaming, relative to no metrics",
            _rates(streaming["streaming"]),
            _rates(streaming["baseline"]),
        ),
    ]


def _rates(samples: list[Sample]) -> tuple[float, ...]:
    return tuple(sample.load.rate_per_s for sample in samples)


def _costs(samples: list[Sample]) -> tuple[float, ...]:
    return tuple(sample.cpu_ms for sample in samples)


class _Target:
    """A cluster under test, and the workloads that the benchmark updates in it."""

    def __init__(self, api: Api, names: list[str], coordinators: list[psutil.Process]) -> None:
        self._api = api
        self._names = names
        self._coordinators = coordinators
        self._number = count(1)

    @classmethod
    async def start(cls, stack: AsyncExitStack, cluster: Cluster) -> _Target:
        api = cluster.connect(stack)
        names = await create_workloads(api, "bench", CLIENTS)
        running = cluster.table.list_running()
        plans = cluster.table.layout.coordinators
        return cls(api, names, [psutil.Process(running[plan.name].pid) for plan in plans])

    async def measure(self, duration_s: float) -> Sample:
        before_s = self._cpu_s()
        load = await run_load(Step(self._apply, CLIENTS), duration_s)  # type: ignore[arg-type]
        return Sample(load, 1000 * (self._cpu_s() - before_s) / load.count)

    def _apply(self, caller: int) -> object:
        request = ApplyWorkloadRequest(manifest=manifest(self._names[caller], next(self._number)))
        return self._api.call(caller, APPLY_WORKLOAD, request)

    def _cpu_s(self) -> float:
        return sum(times.user + times.system for process in self._coordinators if (times := process.cpu_times()))


@contextmanager
def _scrape_metrics(cluster: Cluster) -> Iterator[None]:
    """Scrape all metrics periodically while the context is active."""
    ended = threading.Event()
    urls = [
        f"http://{HOST}:{port}{path}"
        for plan in cluster.table.layout.coordinators
        for port, path in ((plan.metrics_port, "/metrics"), (plan.http_port, "/metrics/etcd"))
    ]

    def scrape() -> None:
        while not ended.wait(SCRAPE_INTERVAL_S):
            for url in urls:
                with urllib.request.urlopen(url, timeout=_TIMEOUT_S) as response:
                    response.read()

    scraper = threading.Thread(target=scrape, daemon=True)
    scraper.start()
    try:
        yield
        assert scraper.is_alive(), "scraping the metrics failed"
    finally:
        ended.set()
        scraper.join(_TIMEOUT_S)


@contextmanager
def _stream_changes(cluster: Cluster) -> Iterator[None]:
    """Stream all changes from each coordinator's HTTP port while the context is active."""
    with contextlib.ExitStack() as stack:
        readers = []
        for plan in cluster.table.layout.coordinators:
            stream = stack.enter_context(socket.create_connection((HOST, plan.http_port), _TIMEOUT_S))
            stream.sendall(f"GET /v1/watch HTTP/1.1\r\nHost: {HOST}:{plan.http_port}\r\n\r\n".encode())
            assert b" 200 " in stream.recv(_READ_BYTES), "the coordinator rejected the watch request"
            reader = threading.Thread(target=_drain_stream, args=(stream,), daemon=True)
            reader.start()
            readers.append((stream, reader))
        yield
        for stream, reader in readers:
            assert reader.is_alive(), "a coordinator closed the watch stream"
            stream.shutdown(socket.SHUT_RDWR)
            reader.join(_TIMEOUT_S)


def _drain_stream(stream: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while stream.recv(_READ_BYTES):
            pass
