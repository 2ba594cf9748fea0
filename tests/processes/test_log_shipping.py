"""The rsyslog configuration in the manual ships the output of real containers and processes, with their labels."""

import asyncio
import json
import re
import shutil
import subprocess
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from cloudless.adapters.process import ProcessExecutor
from cloudless.core.model import TaskSpec
from cloudless.ports import StartRequest
from tests.docker_engine import IMAGE
from tests.processes.docker_executor_fixtures import Agent
from tests.waiting import until

pytestmark = [pytest.mark.integration, pytest.mark.docker]

GUIDE = Path(__file__).parents[2] / "docs/guides/logs.md"
MESSAGE = 'Zoë said "hi" \\ 100%'
LONG_BYTES = 12_000


@contextmanager
def run_rsyslog(directory, replacements):
    """Run the documented configuration, with only its paths and the server's address replaced."""
    program = shutil.which("rsyslogd")
    if program is None:
        pytest.skip("rsyslog is not installed")
    (config,) = re.findall(r"```text\n(global\(.*?)```", GUIDE.read_text(), re.DOTALL)
    for documented, actual in replacements.items():
        assert documented in config
        config = config.replace(documented, actual)
    (directory / "rsyslog.conf").write_text(f'global(workDirectory="{directory}")\n{config}')
    modules = next(Path(program).resolve().parents[1].glob("lib/*/rsyslog"))
    process = subprocess.Popen([program, "-n", "-iNONE", f"-M{modules}", f"-f{directory}/rsyslog.conf"])
    try:
        yield process
    finally:
        process.kill()
        process.wait()


async def test_the_documented_configuration_ships_labeled_logs(docker_daemon, tmp_path):
    received = []

    async def receive(reader, writer):
        with closing(writer):
            async for line in reader:
                received.append(json.loads(line))

    agent = Agent(docker_daemon)
    processes = ProcessExecutor(tmp_path / "tasks", cgroup_parent="none", log_links=tmp_path / "process-logs")
    server = await asyncio.start_server(receive, "127.0.0.1", 0)
    replacements = {
        "/var/lib/docker": f"{docker_daemon.root}/data",
        "/var/lib/cloudless-agent": str(tmp_path),
        "logs.example.com": "127.0.0.1",
        "5170": str(server.sockets[0].getsockname()[1]),
    }
    script = f"printf '%s\\n' '{MESSAGE}'; printf '%0{LONG_BYTES}d\\n' 0 >&2"
    executors = {"web": agent.executor, "worker.v2": processes}

    async def run_attempt(attempt):
        for workload, executor in executors.items():
            spec = TaskSpec(image=IMAGE if executor is agent.executor else "", command=("sh", "-c", script))
            labels = {"namespace": "my-shop", "workload": workload}
            await executor.start(StartRequest(task_id=f"{workload}-k7", attempt=attempt, spec=spec, labels=labels))
            await executor.wait(f"{workload}-k7", attempt)
        await until(lambda: len(received) >= 4 * attempt or rsyslog.poll() is not None)

    try:
        with run_rsyslog(tmp_path, replacements) as rsyslog:
            for attempt in (1, 2, 3):
                await run_attempt(attempt)
        fields = ("namespace", "workload", "task", "attempt", "stream", "message")
        assert sorted(tuple(line[field] for field in fields) for line in received) == [
            ("my-shop", workload, f"{workload}-k7", attempt, stream, message)
            for workload in executors
            for attempt in "123"
            for stream, message in (("stderr", "0" * LONG_BYTES), ("stdout", MESSAGE))
        ]
        assert all(line["node"] and re.match(r"20\d\d-\d\d-\d\dT", line["time"]) for line in received)
        assert sorted(path.name[-1] for path in (tmp_path / "process-logs").iterdir()) == ["2", "3"]
        await processes.remove("worker.v2-k7")
        assert not any((tmp_path / "process-logs").iterdir())
    finally:
        server.close()
        processes.close()
        await agent.end()
