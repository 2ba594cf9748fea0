"""The dev cluster's own machinery with stand-ins for its processes: layout, record, preflight, down."""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import asdict, replace
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from cloudless.adapters.etcd_process.pidfile import ProcessIdentity, identify
from cloudless.adapters.host import procfs
from cloudless.cli.dev.cluster_layout import AgentPlan, Layout, build_layout
from cloudless.cli.dev.down import purge, stop_cluster
from cloudless.cli.dev.preflight import require_ready, save_port_offset
from cloudless.cli.dev.processes import ProcessTable, read_record, rss_mb, send, ticks, wait_for_exit
from cloudless.cli.dev.tls_identities import activate_context
from cloudless.cli.dev.up import Starter, StartOptions
from cloudless.cli.main import cli
from cloudless.cli.output.progress import Progress
from cloudless.client.identity.contexts import Context, ContextConfig, ContextFile
from cloudless.errors import DataDirLocked, MemberFailed, NotFound, PortInUse, StartupError
from cloudless.etcd.binary_lookup import EtcdBinary, SearchOptions
from cloudless.etcd.version_policy import Version, assess_version
from cloudless.settings import DETECT, read_agent_settings, read_coordinator_settings
from tests.integration.dev_cluster_fixtures import free_offset
from tests.waiting import DEADLINE_S, wait_until

SLEEPER = [sys.executable, "-c", "import time; print('up', flush=True); time.sleep(600)"]
STUBBORN = [
    sys.executable,
    "-c",
    "import signal, time; signal.signal(signal.SIGTERM, signal.SIG_IGN); print('up', flush=True); time.sleep(600)",
]


@pytest.fixture(scope="session")
def offset() -> int:
    """A process keeps its claimed ports until it exits, so its tests share one offset."""
    return free_offset()


@pytest.fixture
def table(tmp_path: Path, offset: int, monkeypatch: pytest.MonkeyPatch) -> Iterator[ProcessTable]:
    monkeypatch.setattr(Layout, "argv", lambda self, name: SLEEPER)
    made = ProcessTable(build_layout(tmp_path / "dev", offset))
    yield made
    for who in made.list_running().values():
        send(who, signal.SIGKILL)
    wait_for_exit(made, made.list_running(), DEADLINE_S)


# --- layout -------------------------------------------------------------------------------------


def test_the_seeds_ports_and_capacities(tmp_path: Path) -> None:
    layout = build_layout(tmp_path)
    assert layout.api_addresses == ("127.0.0.1:8080", "127.0.0.1:8082", "127.0.0.1:8084")
    assert [tuple(c.ports.values()) for c in layout.coordinators] == [
        (8080, 8081, 9090, 3010, 3020, 8070, 8053),
        (8082, 8083, 9091, 3011, 3021, 8071, 8054),
        (8084, 8085, 9092, 3012, 3022, 8072, 8055),
    ]
    assert [tuple(a.ports.values()) for a in layout.agents] == [(8091, 9101), (8092, 9102), (8093, 9103)]
    assert [(a.zone, a.cpu_cores, a.memory_mb, a.storage_gb, a.bandwidth_mbps) for a in layout.agents] == [
        ("zone-a", 2, 2048, 10, 100),
        ("zone-b", 4, 4096, 20, 200),
        ("zone-a", 1, 1024, 5, 50),
    ]
    assert layout.agents[2].type == "edge"


@pytest.mark.parametrize("shift", [0, 1000, 20_000])
def test_no_port_is_given_twice(tmp_path: Path, shift: int) -> None:
    ports = Counter(port for plan in build_layout(tmp_path, shift).plans for port in plan.ports.values())
    assert max(ports.values()) == 1
    assert len(ports) == 27


def test_every_process_gets_settings_that_are_accepted(tmp_path: Path) -> None:
    layout = build_layout(tmp_path, 100)
    all_three = [read_coordinator_settings(layout.environment(c.name, {}, "/x/etcd")) for c in layout.coordinators]
    assert all(s.bootstrap_expect == 3 and s.join_addresses == layout.api_addresses for s in all_three)
    assert all_three[0].etcd_client_address == "127.0.0.1:3120"
    agent = read_agent_settings(layout.environment("agent-3", {}, ""))
    assert agent.coordinators == layout.api_addresses
    assert (agent.capacity.cpu_millicores, agent.capacity.memory_mb, agent.zone) == (1000, 1024, "zone-a")
    assert agent.stop_tasks_on_exit
    gpus = [read_agent_settings(layout.environment(plan.name, {}, "")).capacity.gpus for plan in layout.agents]
    assert gpus == [DETECT, 0, 0], "the machine's GPUs are counted once"


def test_how_to_log_and_trace_is_passed_on(tmp_path: Path) -> None:
    environ = {"CLOUDLESS_LOG_FORMAT": "json", "CLOUDLESS_OTLP_ENDPOINT": "http://c:4318", "CLOUDLESS_TRACE_RATIO": ""}
    layout = build_layout(tmp_path)
    for settings in (
        read_coordinator_settings(layout.environment("coordinator-1", environ, "")),
        read_agent_settings(layout.environment("agent-1", environ, "")),
    ):
        assert (settings.log_format, settings.otlp_endpoint) == ("json", "http://c:4318/v1/traces")
        assert settings.trace_ratio == 1.0


@pytest.mark.parametrize(
    ("environ", "host"),
    [
        ({"DOCKER_HOST": "unix:///run/user/7/docker.sock"}, "unix:///run/user/7/docker.sock"),
        ({"DOCKER_HOST": "unix:///a.sock", "CLOUDLESS_DOCKER_HOST": "unix:///b.sock"}, "unix:///b.sock"),
        ({"DOCKER_HOST": "ssh://elsewhere"}, "unix:///var/run/docker.sock"),
    ],
)
def test_agents_use_the_persons_engine_if_it_is_on_this_machine(tmp_path, environ, host):
    assert read_agent_settings(build_layout(tmp_path).environment("agent-1", environ, "")).docker_host == host


def test_children_inherit_little(tmp_path: Path) -> None:
    environ = {"PATH": "/bin", "HOME": "/h", "XDG_CACHE_HOME": "/c", "SECRET": "s", "CLOUDLESS_COORDINATORS": "a:1"}
    given = build_layout(tmp_path).environment("agent-1", environ, "")
    inherited = {name for name in given if not name.startswith("CLOUDLESS_")} - {"PYTHONPATH"}
    assert inherited == {"PATH", "HOME", "XDG_CACHE_HOME"}
    assert "CLOUDLESS_COORDINATORS" not in given


# --- the record of processes --------------------------------------------------------------------


def test_a_started_process_is_recorded_and_found_by_another_command(table: ProcessTable) -> None:
    who = table.start("agent-1")
    other = ProcessTable.open(table.layout.state_dir)
    assert other.list_running() == {"agent-1": who}
    assert other.layout.port_offset == table.layout.port_offset
    wait_until(lambda: rss_mb(who.pid) > 1)  # it is known from its first moment, before it has loaded anything
    assert not table.layout.state_dir.stat().st_mode & 0o066, "nobody else may list it"


def test_a_process_that_may_not_be_looked_at_counts_as_gone(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(procfs, "_PROC", tmp_path)
    (tmp_path / "7" / "stat").mkdir(parents=True)  # reading it raises OSError, as for another user's process
    assert ticks(7) is None


def test_a_running_process_is_not_started_twice(table: ProcessTable) -> None:
    table.start("agent-1")
    with pytest.raises(DataDirLocked, match="already running"):
        table.start("agent-1")


def test_a_killed_process_is_seen_to_be_gone_and_may_start_again(table: ProcessTable) -> None:
    first = table.start("agent-1")
    send(first, signal.SIGKILL)
    assert wait_for_exit(table, {"agent-1": first}, DEADLINE_S) == {}
    assert table.list_running() == {}
    assert table.describe_exit(first.pid) == "killed by SIGKILL"
    assert table.start("agent-1").pid != first.pid


def test_a_stranger_with_a_recorded_pid_is_left_alone() -> None:
    child = subprocess.Popen(SLEEPER, stdout=subprocess.DEVNULL)
    try:
        who = identified(child.pid)
        strangers = [
            replace(who, start_ticks=who.start_ticks + 1),
            replace(who, boot_id="other"),
            replace(who, argv=("x",)),
        ]
        assert not any(send(stranger, signal.SIGKILL) for stranger in strangers)
        assert child.poll() is None
        assert send(who, signal.SIGKILL)
    finally:
        child.kill()
        child.wait()


@pytest.mark.parametrize(
    "content", ["", "{", "[]", '{"port_offset": 0}', '{"port_offset":0,"etcd_binary":"","processes":{"a":{}}}']
)
def test_a_record_that_makes_no_sense_is_no_record(tmp_path: Path, content: str) -> None:
    path = tmp_path / "state.json"
    path.write_text(content, encoding="utf-8")
    assert read_record(path) is None


def test_a_directory_without_a_cluster_is_said_to_have_none(tmp_path: Path) -> None:
    with pytest.raises(NotFound, match="no dev cluster"):
        ProcessTable.open(tmp_path)


# --- preflight ----------------------------------------------------------------------------------


def test_a_running_cluster_is_not_started_again(table: ProcessTable) -> None:
    table.start("coordinator-1")
    with pytest.raises(StartupError, match="already running") as caught:
        require_ready(table)
    assert "dev down" in caught.value.hint


def test_every_port_taken_is_named_with_its_owner(table: ProcessTable) -> None:
    ports = [table.layout.coordinators[0].api_port, table.layout.agents[1].metrics_port]
    listeners = [socket.create_server(("127.0.0.1", port)) for port in ports]
    try:
        with pytest.raises(PortInUse) as caught:
            require_ready(table)
    finally:
        for listener in listeners:
            listener.close()
    assert all(str(port) in caught.value.message for port in ports)
    assert f"pid {os.getpid()}" in caught.value.message
    assert "--port-offset" in caught.value.hint


def test_data_is_not_started_on_other_ports(table: ProcessTable) -> None:
    table.layout.data_dir("coordinator-1").mkdir(parents=True)
    save_port_offset(table.layout)
    require_ready(table)
    moved = ProcessTable(build_layout(table.layout.state_dir, table.layout.port_offset + 1))
    with pytest.raises(StartupError, match=f"--port-offset {table.layout.port_offset}"):
        require_ready(moved)


def test_a_start_that_ended_before_there_was_a_cluster_leaves_nothing_to_refuse(table: ProcessTable) -> None:
    table.layout.state_dir.mkdir()
    save_port_offset(table.layout)
    for tls in (True, False):
        require_ready(ProcessTable(build_layout(table.layout.state_dir, table.layout.port_offset, tls=tls)))


def test_free_ports_and_no_cluster_pass(table: ProcessTable) -> None:
    require_ready(table)


# --- down ---------------------------------------------------------------------------------------


def test_down_ends_everything_and_may_be_repeated(table: ProcessTable) -> None:
    started = [table.start(name) for name in table.layout.names]
    stop_cluster(table, Progress())
    stop_cluster(table, Progress())
    assert not any(who.is_alive() for who in started)
    assert not table.layout.record_file.exists()


def test_down_kills_what_does_not_end(table: ProcessTable, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Layout, "argv", lambda self, name: STUBBORN)
    monkeypatch.setattr("cloudless.cli.dev.down._AGENTS_S", 0.5)
    who = table.start("agent-1")
    wait_until(lambda: "| up" in table.read_log_tail("agent-1"))  # the process now ignores SIGTERM
    stop_cluster(table, Progress())
    assert not who.is_alive()


def test_down_ends_a_stopped_process(table: ProcessTable) -> None:
    who = table.start("coordinator-2")
    send(who, signal.SIGSTOP)
    stop_cluster(table, Progress())
    assert not who.is_alive()


def test_down_ends_the_etcd_a_killed_coordinator_left(table: ProcessTable) -> None:
    data_dir = table.layout.data_dir("coordinator-1")
    data_dir.mkdir(parents=True)
    child = subprocess.Popen(SLEEPER, stdout=subprocess.DEVNULL)
    try:
        who = identified(child.pid)
        (data_dir / "etcd.pid").write_text(json.dumps(asdict(who)), encoding="utf-8")
        stop_cluster(table, Progress())
        assert child.wait(DEADLINE_S) == -signal.SIGTERM
    finally:
        child.kill()
        child.wait()


def test_purge_deletes_what_is_ours_and_nothing_else(table: ProcessTable) -> None:
    table.start("agent-1")
    stop_cluster(table, Progress())
    stranger = table.layout.state_dir / "notes.txt"
    stranger.write_text("mine", encoding="utf-8")
    purge(table.layout.state_dir)
    assert [path.name for path in table.layout.state_dir.iterdir()] == ["notes.txt"]
    stranger.unlink()
    purge(table.layout.state_dir)
    assert not table.layout.state_dir.exists()


def test_commands_go_where_they_went_before_once_the_cluster_ends(table, tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("CLOUDLESS_CONFIG", str(tmp_path / "config"))
    table.layout.state_dir.mkdir(parents=True)
    where = ["--state-dir", str(table.layout.state_dir)]
    file = ContextFile()
    file.save(ContextConfig().with_context(Context(name="prod", coordinators=("10.0.0.1:8080",)), current=True))
    layout = replace(table.layout, tls=False)
    assert [activate_context(layout), activate_context(layout)] == ["prod", "prod"]
    assert file.load().current == "dev-dev"
    assert "switched back to context prod" in CliRunner().invoke(cli, ["dev", "down", *where]).output
    assert file.load().current == "prod"

    activate_context(layout)
    file.save(file.load().with_context(Context(name="chosen", coordinators=("10.0.0.2:8080",)), current=True))
    assert CliRunner().invoke(cli, ["dev", "down", *where]).exit_code == 0
    assert file.load().current == "chosen"


def identified(pid: int) -> ProcessIdentity:
    """Return who `pid` is; a process just forked shows no command line until its exec is done."""
    deadline_s = time.monotonic() + DEADLINE_S
    while time.monotonic() < deadline_s:
        if who := identify(pid):
            return who
    raise AssertionError(f"process {pid} never showed its command line")


# --- commands -----------------------------------------------------------------------------------


def test_down_without_a_cluster_is_no_error(tmp_path: Path) -> None:
    result = CliRunner().invoke(cli, ["dev", "down", "--state-dir", str(tmp_path / "none")])
    assert result.exit_code == 0, result.output


def test_kill_and_start_by_name(table: ProcessTable) -> None:
    who = table.start("agent-2")
    where = ["--state-dir", str(table.layout.state_dir)]
    killed = CliRunner().invoke(cli, ["dev", "kill", "agent-2", *where])
    assert killed.exit_code == 0
    assert f"pid {who.pid}" in killed.output
    wait_for_exit(table, {"agent-2": who}, DEADLINE_S)
    started = CliRunner().invoke(cli, ["dev", "start", "agent-2", *where])
    assert started.exit_code == 0
    assert "agent-2" in table.list_running()
    assert CliRunner().invoke(cli, ["dev", "kill", "agent-9", *where]).exit_code == 4
    assert CliRunner().invoke(cli, ["dev", "kill", "agent-2", "--signal", "NONE", *where]).exit_code == 2


def test_a_kind_of_fault_nobody_knows_is_a_usage_error(tmp_path: Path) -> None:
    result = CliRunner().invoke(cli, ["dev", "drill", "--kind", "flood", "--state-dir", str(tmp_path)])
    assert result.exit_code == 2
    assert "kill-leader" in result.output


@pytest.mark.extended
def test_a_start_that_fails_shows_the_log_and_leaves_nothing(tmp_path: Path, offset: int) -> None:
    state_dir = tmp_path / "dev"
    program = (
        "import sys\n"
        "from cloudless.cli.dev.cluster_layout import Layout\n"
        "from cloudless.cli.dev.up import Starter\n"
        "Layout.argv = lambda self, name: [sys.executable, '-c', 'raise SystemExit(\"etcd says no\")']\n"
        "Starter._find_etcd = lambda self: None\n"
        "from cloudless.cli.main import cli\n"
        "cli.main(args=sys.argv[1:], prog_name='cloudless')\n"
    )
    words = ["dev", "up", "--state-dir", str(state_dir), "--port-offset", str(offset)]
    done = subprocess.run(
        [sys.executable, "-c", program, *words], capture_output=True, text=True, check=False, timeout=DEADLINE_S
    )
    assert done.returncode == 8, done.stderr
    assert "exited during startup" in done.stderr
    assert "etcd says no" in done.stderr
    assert "hint:" in done.stderr
    assert not (state_dir / "state.json").exists()


def test_a_process_that_exits_before_it_is_identified_shows_its_log(table, monkeypatch):
    def wait_until_exited(child):
        child.wait()

    monkeypatch.setattr(Layout, "argv", lambda self, name: ["sh", "-c", "echo no such file; exit 3"])
    monkeypatch.setattr("cloudless.cli.dev.processes._identify_started", wait_until_exited)
    with pytest.raises(MemberFailed, match=r"exited during startup \(exit code 3\):\n  \| no such file"):
        table.start("coordinator-1")


def test_a_slow_download_of_etcd_takes_no_time_from_the_start(
    table: ProcessTable, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_s = [100.0]

    def download(_: SearchOptions) -> EtcdBinary:
        now_s[0] += 600
        return EtcdBinary(Path("/some/etcd"), Version(3, 5, 33), assess_version(Version(3, 5, 33)))

    clock = SimpleNamespace(monotonic=lambda: now_s[0], sleep=lambda _: None)
    monkeypatch.setattr("cloudless.cli.dev.up.time", clock)
    monkeypatch.setattr("cloudless.etcd.binary_lookup.find", download)
    starter = Starter(table, Progress(), StartOptions(timeout_s=90))
    starter._find_etcd()
    answers = iter(["not yet", ""])
    starter._wait("ready", lambda: next(answers))


def test_agents_and_coordinators_are_told_apart(table: ProcessTable) -> None:
    assert isinstance(table.layout.plan("agent-1"), AgentPlan)
    assert table.find_etcd_process("agent-1") is None
    with pytest.raises(KeyError):
        table.layout.plan("agent-9")
