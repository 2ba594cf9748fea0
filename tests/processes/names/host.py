"""A host with a network, an /etc and a /run of its own, and on it the parts of an agent that have to do with names."""

from __future__ import annotations

import asyncio
import ctypes
import itertools
from dataclasses import replace

from cloudless.adapters.docker import DockerExecutor, Engine, EngineLimits
from cloudless.adapters.name_server.process import NameServerProcess
from cloudless.adapters.process import ProcessExecutor
from cloudless.adapters.process.shim_file_mounts import CLONE_NEWNS
from cloudless.agent.network.internal_dns.docker_networks import ContainerNetworks
from cloudless.agent.network.internal_dns.server import NameServer
from cloudless.agent.network.internal_dns.task_dns import TaskDns
from cloudless.agent.network.kernel.rules import KernelRules
from cloudless.core.model import ContainerSettings, ExecutorKind, NodeNetwork, TaskDesired, TaskSpec, TaskState, Volume
from cloudless.core.network.service_map import ProxySecrets
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.ports import ExecRequest, StartRequest
from cloudless.settings import read_agent_settings
from tests.docker_engine import IMAGE
from tests.mock_resolver import map_of
from tests.processes.kernel.lan import Machine
from tests.waiting import DEADLINE_S

RESOLV_CONF = "nameserver 127.0.0.53\nsearch corp.test\noptions edns0"
OUTSIDE = {"wiki.corp.test": "192.0.2.1", "db.corp.test": "192.0.2.2", "example.test": "192.0.2.3"}
TOOLS = "/run/tools"
_NUMBERS = itertools.count()


class Host(Machine):
    """Its resolv.conf is a link, as with systemd-resolved, and its mounts are shared, as with systemd."""

    def __init__(self, tools):
        super().__init__()
        assert self.do(ctypes.CDLL(None).unshare, CLONE_NEWNS) == 0
        self.run(
            "mount --make-rprivate /; mount -t tmpfs -o mode=755 none /run; cp -a /etc /run/etc;"
            f"mount --bind /run/etc /etc; mount --make-rshared /; cp -r {tools} {TOOLS}; chmod -R a+rx {TOOLS};"
            f"echo '{RESOLV_CONF}' > /run/stub.conf; ln -sf /run/stub.conf /etc/resolv.conf;"
            "ip link add eth0 up type veth peer wire; ip link set wire up; ip address add 10.0.0.1/24 dev eth0"
        )


class Agent:
    """The DNS components of an agent. They run in kernel mode, or in plain mode if `cluster` is set."""

    def __init__(self, host, folder, engine=None, cluster=""):
        self.host = host
        name = f"agent-{next(_NUMBERS)}"
        (data := folder / name).mkdir()
        told = {"NODE_ID": "n1", "DATA_DIR": data, "AGENT_ADDR": "10.0.0.1:8090", "COORDINATOR_ADDR": "10.0.0.1:1"}
        told["DOCKER_HOST"] = engine.host if engine else f"unix://{data}/no-engine"
        self.settings = settings = read_agent_settings({f"CLOUDLESS_{key}": str(value) for key, value in told.items()})
        self.tasks = {}
        self.rules = None if cluster else host.do(KernelRules, settings, name, self.tasks, lambda: None)
        self.server = NameServer(NameServerProcess(data, "0.0.0.0"), "n1", self.rules, lambda: None)
        self.names = TaskDns(
            self.server, ContainerNetworks(settings, lambda: cluster), {}, lambda: None, lambda *_: None
        )
        self.parts = [part for part in (self.rules, self.names) if part]
        self.executors = {
            ExecutorKind.PROCESS: ProcessExecutor(data / "tasks", cgroup_parent=""),
            ExecutorKind.DOCKER: DockerExecutor(
                Engine(settings.docker_host, EngineLimits(call_timeout_s=DEADLINE_S)), name
            ),
        }
        self._processes = []

    @property
    def fault(self):
        return self.names.describe(NodeNetwork()).names_fault

    def apply(self, *services):
        for part in self.parts:
            self.host.do(part.apply, map_of(*services), ProxySecrets())

    async def prepare(self, spec, workload="web", namespace="shop", attempt=2):
        """Return the request as the hooks leave it. After a first attempt's, misses are held back."""
        whose = {"namespace": namespace, "workload": workload, "workload_uid": "u", "task_generation": 1, "slot": 0}
        desired = TaskDesired(id=f"{workload}-{next(_NUMBERS)}", node_id="n1", spec=spec, **whose)
        self.tasks[desired.id] = LocalTask(desired=desired, state=TaskState.RUNNING, attempt=attempt)
        request = StartRequest(task_id=desired.id, attempt=attempt, spec=spec)
        for hook in reversed(self.parts):
            request = await hook.before_start(desired, request)
        return request

    def start(self, spec, *whose, **more):
        request = self.host.do(self.prepare, spec, *whose, **more)
        self.host.do(self.executors[spec.executor].start, request)
        if spec.executor is ExecutorKind.PROCESS:
            self._processes.append(request)
        return request

    def run(self, task, *command):
        """Return what a command beside the task prints, as `task exec` and probes run it."""

        async def inside():
            async with self.executors[task.spec.executor].exec(ExecRequest(attempt=task, command=command)) as running:
                return b"".join([chunk.data async for chunk in running.output()]).decode()

        return self.host.do(inside)

    def find(self, task, *names):
        """Return an address for each name, "-" for none, on which glibc and musl agree."""
        found = self.run(task, "sh", "-c", f'{TOOLS}/gcc "$@"; {TOOLS}/musl-gcc "$@"', "sh", *names).split()
        assert found[: len(names)] == found[len(names) :]
        return found[: len(names)]

    async def close(self):
        processes = self.executors[ExecutorKind.PROCESS]
        for task in self._processes:
            await processes.stop(task.task_id, task.attempt, grace_s=0)
            await asyncio.wait_for(processes.wait(task.task_id, task.attempt), DEADLINE_S)
        for executor in self.executors.values():
            executor.close()
        for part in reversed(self.parts):
            await part.tear_down()


def process(**more):
    return TaskSpec(executor=ExecutorKind.PROCESS, command=("sleep", "1000"), **more)


def container(**settings):
    tools = Volume(name="tools", mount_path=TOOLS, host_path=TOOLS)
    spec = process(image=IMAGE, volumes=(tools,), container=ContainerSettings(**settings))
    return replace(spec, executor=ExecutorKind.DOCKER)
