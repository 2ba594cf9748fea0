"""The setup that `test_beside_docker` shares with other test modules."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace

from cloudless.adapters.docker.container_config import LABEL_AGENT, LABEL_ATTEMPT, LABEL_TASK
from cloudless.core.model import ExecutorKind, Instance, TaskSpec
from tests.docker_engine import IMAGE
from tests.processes.kernel.lan import PORTS, PROTOCOLS, Machine

SPEC = TaskSpec(executor=ExecutorKind.DOCKER, ports=tuple(replace(port, container_port=90) for port in PORTS))
BRIDGE_FILTER = "/proc/sys/net/bridge/bridge-nf-call-iptables"


def start_container(lan, engine, name, port, network="bridge", workload="web"):
    task = lan.a.prepare_task(name, port, SPEC, workload)
    with closing(engine.client()) as client:
        bindings = {f"90/{protocol}": port for protocol in PROTOCOLS}
        made = client.create_container(
            IMAGE,
            ["sleep", "1000"],
            labels={LABEL_AGENT: "agent", LABEL_TASK: name, LABEL_ATTEMPT: "1"},
            ports=[(90, protocol) for protocol in PROTOCOLS],
            stop_signal="SIGKILL",
            host_config=client.create_host_config(port_bindings=bindings, network_mode=network),
        )
        client.start(made)
        told = client.inspect_container(made)
    lan.a.do(lan.a.rules.after_start, lan.a.tasks[name].desired, Instance(task_id=name, attempt=1, running=True))
    inside = lan.keep(Machine(f"/proc/{told['State']['Pid']}/ns/net"))
    inside.address = told["NetworkSettings"]["Networks"][network]["IPAddress"]
    inside.serve(90, name)
    return task, inside
