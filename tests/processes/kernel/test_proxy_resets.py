"""Requests and streams through a real Caddy to a task on a dead node."""

from __future__ import annotations

from contextlib import closing
from dataclasses import replace
from http.client import HTTPResponse, IncompleteRead

import pytest

from tests.processes.kernel.connection_resets_fixtures import DROP_ALL
from tests.processes.kernel.lan import eventually, web
from tests.processes.proxy.rig import HOST, Node, route


def test_a_waiting_request_fails_and_a_stream_ends_once_the_task_is_replaced(lan, tmp_path, caddy_binary, monkeypatch):
    a, b = lan.a, lan.b
    monkeypatch.setenv("CLOUDLESS_CADDY_BIN", str(caddy_binary))
    old = b.prepare_task("old", 20002)
    server = b.open()
    server.bind(("", 20002))
    server.listen()
    service = web(old, routes=(replace(route("app.test", allow_http=True), port="tcp"),))
    lan.apply(service)
    proxy = a.do(Node(tmp_path).__aenter__)
    lan.stack.callback(a.do, proxy.__aexit__)
    a.do(proxy.apply, service)
    eventually(lambda: proxy.told.http_port)

    def send_request():
        client = a.open()
        client.connect((HOST, proxy.http))
        client.sendall(b"GET / HTTP/1.1\r\nHost: app.test\r\n\r\n")
        upstream = lan.stack.enter_context(server.accept()[0])
        assert upstream.recv(1000).startswith(b"GET / ")
        return lan.stack.enter_context(closing(HTTPResponse(client))), upstream

    (waiting, _), (stream, upstream) = send_request(), send_request()
    upstream.sendall(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n")
    stream.begin()
    assert stream.read(2) == b"hi"
    b.run(DROP_ALL)

    lan.apply(web(), replaced_tasks=(old,))
    waiting.begin()
    assert waiting.status == 502
    with pytest.raises(IncompleteRead):
        stream.read()
