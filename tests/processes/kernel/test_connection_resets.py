"""Connections to a task on a dead node, in the real kernel. The clients send nothing unless a test says so."""

from __future__ import annotations

import select
from dataclasses import replace

import pytest

from cloudless.agent.network.kernel import connection_resetter
from tests.processes.kernel.connection_resets_fixtures import DROP_ALL
from tests.processes.kernel.lan import WEB, eventually, talk, web


@pytest.fixture(autouse=True)
def _short_probe_period(monkeypatch):
    monkeypatch.setattr(connection_resetter, "PROBE_PERIOD_S", 0.1)


def connect(machine, address, port):
    client = machine.open()
    client.connect((address, port))
    assert talk(client)
    return client


def assert_reset(client):
    with pytest.raises(ConnectionResetError):
        client.recv(1)


def test_every_kind_of_client_is_reset_once_the_task_is_replaced(lan, container):
    a, b = lan.a, lan.b
    old, new = b.start_task("old", 20002), a.start_task("new", 20001)
    b.serve(22, "sshd")
    lan.apply(web(old, published=8080))
    ways = [(a, WEB, 80), (container, WEB, 80), (lan.outsider, a.address, 8080), (container, a.address, 8080)]
    ways += [
        (a, "127.0.0.1", 8080),
        (a, b.address, 20002),
        (container, b.address, 20002),
    ]  # the proxy connects directly
    idle, retransmitting = ([connect(*way) for way in ways] for _ in range(2))
    unrelated = connect(a, b.address, 22)
    b.run(DROP_ALL)
    for client in retransmitting:
        client.send(b"?")

    lan.apply(web(new, published=8080), replaced_tasks=(old,))
    for client in (*idle, *retransmitting):
        assert_reset(client)
    assert a.ask(WEB, 80).startswith("new")
    eventually(lambda: "cloudless_reset" not in a.run("nft list tables"))
    b.run("nft delete table ip dead")
    assert talk(unrelated).startswith("sshd")


def test_connections_are_reset_without_a_ready_task_behind_a_strict_firewall_and_by_the_next_agent(lan, container):
    old = lan.b.start_task("old", 20002)
    lan.apply(web(old, published=8080))
    clients = [connect(*way) for way in ((lan.a, WEB, 80), (container, WEB, 80), (lan.outsider, lan.a.address, 8080))]
    lan.a.run("iptables -P FORWARD DROP; iptables -P INPUT DROP; iptables -A INPUT -i lo -j ACCEPT")
    lan.b.run(DROP_ALL)
    lan.a.start_agent()
    lan.apply(web(published=8080), replaced_tasks=(old,))
    for client in clients:
        assert_reset(client)


def test_an_outage_and_a_graceful_stop_reset_nothing_but_a_reboot_does(lan, container):
    a, b = lan.a, lan.b
    surviving, stopping = b.start_task("surviving", 20002), b.start_task("stopping", 20003)
    rebooted = b.prepare_task("rebooted", 20004)
    server = b.open()
    server.bind(("", 20004))
    server.listen()
    lan.apply(web(stopping))
    kept = [connect(client, WEB, 80) for client in (a, container)]
    lan.apply(web(surviving))
    kept += [connect(client, WEB, 80) for client in (a, container)]
    lan.apply(web(rebooted))
    waiting = container.open()
    waiting.connect((WEB, 80))

    b.run("nft 'add table ip dead; add chain ip dead mute { type filter hook output priority 0; policy drop; }'")
    server.close()  # discards the connection, and the reset is lost
    lan.apply(web(*(replace(task, doubtful=True) for task in (surviving, rebooted))))
    b.run("nft delete table ip dead")
    assert not select.select([waiting], [], [], 0)[0]
    lan.apply(web(surviving))
    assert_reset(waiting)
    assert [talk(client).split()[0] for client in kept] == ["stopping", "stopping", "surviving", "surviving"]
