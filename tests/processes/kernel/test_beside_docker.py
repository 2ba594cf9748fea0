"""The rules beside those of a real Docker engine, which runs in a node's namespace with its packet filter on."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace

from cloudless.adapters.docker.request import LABEL_AGENT, LABEL_ATTEMPT, LABEL_TASK
from cloudless.core.model import ExecutorKind, Instance, TaskSpec
from tests.docker_engine import IMAGE
from tests.processes.kernel.lan import NAMES, PORTS, PROTOCOLS, SILENCE_S, WEB, Machine, eventually, web

SPEC = TaskSpec(executor=ExecutorKind.DOCKER, ports=tuple(replace(port, container_port=90) for port in PORTS))
FAR = "10.218.0.3"
BRIDGE_FILTER = "/proc/sys/net/bridge/bridge-nf-call-iptables"


def start_container(lan, engine, name, port, network="bridge"):
    task = lan.a.prepare_task(name, port, SPEC)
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


def test_containers_reach_services_and_are_reached_only_as_they_should(lan, engine):
    a, outsider = lan.a, lan.outsider
    lan.apply(web())
    with closing(engine.client()) as client:
        client.create_network("other")
    task, one = start_container(lan, engine, "one", 20001)
    _, beside = start_container(lan, engine, "beside", 20002)
    _, apart = start_container(lan, engine, "apart", 20003, "other")
    far = web(lan.b.start_task("far", 20004), name="far", address=FAR, published=8081)
    services = (web(task, published=8080), far, web(a.start_task("process", 20005), name="p", address="10.218.0.4"))
    a.serve(61053, "names")
    a.do(a.rules.send_names_to, 61053)
    lan.apply(*services)
    assert "-P FORWARD DROP" in a.run("iptables -S")

    outsider.run(f"ip route add default via {a.address}")
    for protocol in PROTOCOLS:
        assert outsider.ask(a.address, 8080, protocol) == "one 192.0.2.9"
        assert outsider.ask(a.address6, 20009, protocol) == "refused"
        for address, port in ((a.address, 20001), (a.address6, 20001), (one.address, 90)):
            assert outsider.is_ignored(address, port, protocol)
        assert beside.ask(WEB, 80, protocol) == f"one {beside.address}"

    # What Docker 28 adds.
    a.run(f"iptables -t raw -A PREROUTING -d {apart.address} ! -i br-+ -j DROP")
    a.run(f"iptables -t raw -A PREROUTING -d {one.address} ! -i {engine.bridge} -j DROP")
    for filters_bridges in (1, 0):
        a.run(f"echo {filters_bridges} > {BRIDGE_FILTER}")
        a.start_agent(check_s=0.3)
        lan.apply(*services)
        for protocol in PROTOCOLS:
            assert lan.b.ask(WEB, 80, protocol) == "one 192.0.2.2"
            assert a.ask(WEB, 80, protocol) == a.ask("127.0.0.1", 8080, protocol) == "one 192.0.2.1"
            assert outsider.ask(a.address, 8081, protocol) == "far 192.0.2.1"
            for client in (one, beside, apart):
                assert client.ask(WEB, 80, protocol).startswith("one")
                assert client.ask(a.address, 8080, protocol).startswith("one")
                assert client.ask(FAR, 80, protocol) == "far 192.0.2.1"
                assert client.ask("10.218.0.4", 80, protocol) == f"process {client.address}"
                assert client.ask(NAMES, 53, protocol) == f"names {client.address}"
                assert client.ask(WEB, 81, protocol) == "refused"

    engine.stop()
    a.run("iptables -F")
    a.do(engine.start)
    eventually(lambda: outsider.ask(a.address, 8081, within_s=SILENCE_S).startswith("far"))
    eventually(lambda: "cloudless" in a.run("iptables -S DOCKER-USER"))
