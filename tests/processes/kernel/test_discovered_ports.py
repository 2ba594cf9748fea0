"""A real container's ports, which nobody has declared, as its agent finds them and another node reaches them."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.docker import DockerExecutor, Engine
from cloudless.agent.config import AgentLimits
from cloudless.agent.network.component_interface import NetworkParts
from cloudless.agent.network.service_network import ServiceNetwork
from cloudless.agent.state.journal import Journal
from cloudless.agent.tasks import port_discovery
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.core.model import ContainerSettings, ExecutorKind, Probe, ProbeKind, TaskDesired, TaskSpec
from cloudless.core.network.map.task_entries import build_task_entry
from cloudless.core.network.map.task_ports import add_discovered
from cloudless.core.network.service_map import MappedService
from tests.docker_engine import IMAGE
from tests.processes.kernel.lan import PROTOCOLS, WEB, Machine, eventually

SPEC = TaskSpec(
    executor=ExecutorKind.DOCKER,
    image=IMAGE,
    command=("sleep", "1000"),
    stop_grace_s=0,
    container=ContainerSettings(discover_ports=True),
    readiness_probe=Probe(kind=ProbeKind.EXEC, command=("sh", "-c", "netstat -ltn | grep :27017"), period_s=0.2),
)
DESIRED = TaskDesired(
    id="one", namespace="shop", workload="web", workload_uid="u", task_generation=1, slot=0, node_id="a", spec=SPEC
)


class Agent:
    """A task runner on the node `a`, with the kernel's rules, from the journal that is there."""

    def __init__(self, lan):
        self.lan = lan
        self.reports = ReportBuffer()
        lan.a.stop_agent()
        lan.a.do(self._build)
        lan.a.tasks = self.runner.tasks
        lan.a.start_agent(check_s=0.3)
        lan.a.do(self._recover)
        lan.stack.callback(self.leave)

    async def _build(self):
        node, clock = self.lan.a, SystemClock()
        self.network = ServiceNetwork(node.address, clock, lambda: None)
        self.journal = Journal(node.data_dir, threads_max=1)
        self.docker = DockerExecutor(Engine(node.docker_host), "agent")
        given = (node.settings, AgentLimits(), {"docker": self.docker}, self.journal, self.reports, clock)
        self.runner = TaskComponents(*given, hooks=self.network).runner

    async def _recover(self):
        rules = self.lan.a.rules
        await self.network.load(NetworkParts(start_hooks=[rules], port_discovery=rules))
        await self.runner.recover((await self.journal.load())[1], incarnation=1)
        self._watching = asyncio.create_task(self.docker.run())

    @property
    def told(self):
        return self.lan.a.do(self.reports.all)[0]

    def spread(self):
        """Give both nodes the map that follows from the last report."""
        task = build_task_entry(DESIRED, self.told.host, self.told.ports).task
        self.lan.apply(add_discovered(MappedService(namespace="shop", name="web", address=WEB, tasks=(task,))))

    def leave(self):
        for end in (self.runner.detach, self._watching.cancel, self.docker.close, self.journal.close):
            self.lan.a.do(end)
        self.lan.a.do(asyncio.sleep, 0)


def test_ports_are_found_before_readiness_are_closed_outlast_the_agent_and_go_with_the_container(
    lan, engine, monkeypatch
):
    a, b = lan.a, lan.b
    with monkeypatch.context() as patched:
        patched.setattr(port_discovery, "scan_interval_s", lambda age_s: 3600)  # only readiness makes it look
        agent = Agent(lan)
        lan.apply()
        a.do(agent.runner.assign, DESIRED)
        eventually(lambda: a.do(agent.reports.all) and agent.told.pid)
        inside = lan.keep(Machine(f"/proc/{agent.told.pid}/ns/net"))
        inside.serve(9000, "private", "127.0.0.1")
        inside.open("udp").bind(("", 0))
        inside.serve(27017, "mongo")
        eventually(lambda: agent.told.ready)
        first = agent.told.ports
    assert "27017/tcp" in first
    assert b.ask(a.address, first["27017/tcp"]) == f"mongo {b.address}"

    agent.leave()
    agent = Agent(lan)
    agent.spread()
    inside.serve(81, "late", "0.0.0.0")
    eventually(lambda: len(agent.told.ports) >= 4)
    ports = agent.told.ports
    assert set(ports) == {f"{number}/{protocol}" for number in (81, 27017) for protocol in PROTOCOLS}
    assert first.items() <= ports.items()
    agent.spread()
    for protocol in PROTOCOLS:
        on_node = ports[f"27017/{protocol}"]
        for client in (a, b, inside):
            assert client.ask(WEB, 27017, protocol).startswith("mongo")
            assert client.ask(WEB, 81, protocol).startswith("late")
            assert client.ask(a.address, on_node, protocol).startswith("mongo")
            assert client.ask(WEB, 9000, protocol) == "refused"
        assert lan.outsider.is_ignored(a.address, on_node, protocol)

    a.do(agent.runner.assign, replace(DESIRED, restart_attempt=1))
    eventually(lambda: agent.told.attempt == 2 and agent.told.pid)
    assert agent.told.ports == {}
    eventually(lambda: b.ask(a.address, ports["27017/tcp"], within_s=0.2) == "refused")
