"""A real cluster emits traces that span its processes and JSON logs, and neither contains secrets."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest

from cloudless.observability.log_fields import FIELDS
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import LocalCluster, manifest_of
from tests.integration.cluster_spec import ClusterSpec, declare_cluster, start_cluster
from tests.integration.otlp_receiver import Receiver, Seen, receiving

PASSWORD = "mellon-mellon-mellon"

pytestmark = pytest.mark.integration


@pytest.fixture(scope="module")
def receiver() -> Iterator[Receiver]:
    with receiving() as made:
        yield made


@pytest.fixture(scope="module")
def living(tmp_path_factory: pytest.TempPathFactory, receiver: Receiver) -> Iterator[LocalCluster]:
    with declare_cluster(ClusterSpec(agents=("agent-1",), tls=True), tmp_path_factory.mktemp("observed")) as cluster:
        for process in cluster.processes.values():
            process.settings |= {"LOG_FORMAT": "json", "OTLP_ENDPOINT": receiver.url}
        start_cluster(cluster)
        yield cluster


@pytest.fixture
def cluster(living: LocalCluster) -> LocalCluster:
    """The cluster, with any processes that an earlier test stopped running again."""
    living.start(*(name for name, process in living.processes.items() if not process.lives))
    living.wait_ready()
    return living


def lines_of(cluster: LocalCluster, name: str) -> list[dict[str, Any]]:
    return [json.loads(line) for line in cluster.processes[name].log.read_text().splitlines()]


def has_etcd_lines(cluster: LocalCluster, names: list[str]) -> bool:
    return any(line.get("source") == "etcd" for name in names for line in lines_of(cluster, name))


def find_span(trace: list[Seen], name: str, kind: str) -> Seen | None:
    return next((span for span in trace if span.name == name and span.service[0] == kind), None)


def apply_by_command(cluster: LocalCluster, tmp_path: Path, receiver: Receiver, manifest: str) -> None:
    file = tmp_path / "workload.yaml"
    file.write_text(manifest)
    must(run_cli(cluster, "workload", "apply", "-f", file, "--no-wait", OTLP_ENDPOINT=receiver.url))


def spans_since(receiver: Receiver, name: str, since_ns: int) -> list[Seen]:
    """Filter by time, because the spans of an earlier test can arrive late."""
    return [span for span in receiver.named(name) if span.end_ns >= since_ns]


def test_a_change_is_one_trace_from_the_command_to_the_running_task(
    cluster: LocalCluster, receiver: Receiver, tmp_path: Path
) -> None:
    started_ns = time.time_ns()
    apply_by_command(cluster, tmp_path, receiver, manifest_of("traced", env={"DB_PASSWORD": PASSWORD}))
    (root,) = cluster.until(lambda: spans_since(receiver, "cloudless workload apply", started_ns), "the command's span")

    leader = cluster.leader()
    steps = {
        "cloudless workload apply": ("cli", ""),
        "ApplyWorkload": ("coordinator", "cloudless workload apply"),
        "commit": ("coordinator", "ApplyWorkload"),
        "schedule": ("coordinator", "commit"),
        "start task": ("agent", "schedule"),
        "journal": ("agent", "schedule"),
        "prepare": ("agent", "start task"),
        "network": ("agent", "start task"),
        "executor start": ("agent", "start task"),
        "report task": ("coordinator", "schedule"),
    }

    def told() -> list[Seen]:
        """Return the trace once every process has sent its part."""
        trace = receiver.trace(root.trace_id)
        return trace if steps.keys() <= {span.name for span in trace} else []

    trace = cluster.until(told, f"the trace of {root}")
    names = {span.span_id: span.name for span in trace}
    found = {name: find_span(trace, name, kind) for name, (kind, _) in steps.items()}
    for name, (_, parent) in steps.items():
        span = found[name]
        assert span is not None, f"no span {name} among {sorted(names.values())}"
        assert names.get(span.parent_id, "") == parent
        assert span.start_ns <= span.end_ns
    schedule, start = found["schedule"], found["start task"]
    assert schedule is not None
    assert schedule.service == ("coordinator", leader)
    assert start is not None
    assert start.service == ("agent", "agent-1")
    assert start.attributes["cloudless.workload"] == "traced"
    assert not [span for span in receiver.spans() if PASSWORD in str(span)]
    said = [line for line in lines_of(cluster, leader) if line.get("trace_id") == root.trace_id]
    assert [line for line in said if line.get("workload") == "traced" and line["node"] == "agent-1"]


def test_a_secret_in_the_environment_of_a_workload_is_redacted(
    cluster: LocalCluster, receiver: Receiver, tmp_path: Path
) -> None:
    """The secret is redacted even in an error message that quotes it."""
    broken = manifest_of("broken", env={"DB_PASSWORD": PASSWORD}, command=[f"/no/such/{PASSWORD}"])
    apply_by_command(cluster, tmp_path, receiver, broken)

    def told() -> bool:
        return any(
            line.get("workload") == "broken" and "[redacted]" in line["message"]
            for line in lines_of(cluster, "agent-1")
        )

    cluster.until(told, "the agent says that it cannot start it")
    failed = cluster.until(
        lambda: [t for t in cluster.tasks("broken", all=True) if t.observed.message], "it is reported"
    )
    assert "[redacted]" in failed[0].observed.message
    assert PASSWORD not in str([task.observed for task in failed])
    must(run_cli(cluster, "workload", "delete", "broken"))


def test_a_failover_is_one_trace_of_the_new_leader(cluster: LocalCluster, receiver: Receiver) -> None:
    before = cluster.leader()
    others = cluster.followers()
    killed_ns = time.time_ns()
    cluster.kill(before, etcd=True)
    (whole,) = cluster.until(lambda: spans_since(receiver, "failover", killed_ns), "the failover's trace")
    assert whole.attributes["cloudless.leader_before"] == before
    assert whole.attributes["cloudless.lost"] is True
    assert whole.service == ("coordinator", whole.attributes["cloudless.leader"])
    assert whole.attributes["cloudless.leader"] in others
    parts = [span for span in receiver.trace(whole.trace_id) if span.parent_id == whole.span_id]
    assert [span.name for span in parts] == ["depose", "elect", "barrier", "start controllers"]
    assert [part.start_ns for part in parts[1:]] == [part.end_ns for part in parts[:-1]]
    assert (parts[0].start_ns, parts[-1].end_ns) == (whole.start_ns, whole.end_ns)
    cluster.until(lambda: has_etcd_lines(cluster, others), "etcd's own word for it")
    cluster.start(before)
    cluster.wait_ready()


def test_every_line_is_json_with_the_documented_fields_and_no_secret(cluster: LocalCluster) -> None:
    """The logs cover at least a running task, a failed start that quotes a secret, a failover and a shutdown."""
    cluster.apply(manifest_of("logged", env={"DB_PASSWORD": PASSWORD}))
    cluster.apply(manifest_of("failing", env={"DB_PASSWORD": PASSWORD}, command=[f"/no/such/{PASSWORD}"]))
    cluster.until(lambda: any(task.state == "RUNNING" for task in cluster.tasks("logged")), "a task runs")
    cluster.until(lambda: any(task.observed.message for task in cluster.tasks("failing", all=True)), "a start fails")
    leader, followers = cluster.leader(), cluster.followers()
    cluster.kill(leader, etcd=True)
    cluster.until(lambda: has_etcd_lines(cluster, followers), "etcd logs the failure")
    cluster.start(leader)
    cluster.wait_ready()
    cluster.stop(*cluster.processes)
    secrets = cluster.trust.secrets(list(cluster.processes.values()))
    assert len(secrets) > 10
    terms, sources = set(), set()
    for process in cluster.processes.values():
        lines = lines_of(cluster, process.name)
        assert len(lines) > 5
        for line in lines:
            assert {"time", "level", "message", "process", "node_id"} <= line.keys()
            assert not line.keys() - {"time", "level", "message", "process", "node_id", "exception", *FIELDS}
            assert datetime.fromisoformat(line["time"]).tzinfo is not None
            assert re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}[+-]\d\d:\d\d", line["time"])
            assert (line["process"], line["node_id"]) == (process.role, process.name)
            terms.add(line.get("term"))
            sources.add(line.get("source"))
        text = process.log.read_text()
        assert not [what for what, secret in secrets.items() if secret in text]
        assert PASSWORD not in text
    assert terms - {None}
    assert "etcd" in sources
