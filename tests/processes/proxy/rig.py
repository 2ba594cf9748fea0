"""A node's proxy with a real Caddy and name server, tasks that say what they were asked, and a client."""

from __future__ import annotations

import asyncio
import datetime
import json
import ssl
import time
from collections import Counter
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace

import aiohttp
from aiohttp import web
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from yarl import URL

from cloudless.adapters.caddy.process import find_process
from cloudless.adapters.caddy.proxy_directory import DIRECTORY_NAME, ProxyDirectory
from cloudless.adapters.name_server.process import NameServerProcess
from cloudless.agent.network.internal_dns.server import NameServer
from cloudless.agent.network.proxy.proxy import Proxy
from cloudless.core.model import NodeNetwork, Route
from cloudless.core.network.service_map import (
    MappedNode,
    MappedPort,
    MappedService,
    MappedTask,
    ProxyCertificate,
    ProxySecrets,
    ServiceMap,
)
from cloudless.settings import AgentSettings
from tests.free_ports import free_ports
from tests.waiting import DEADLINE_S

HOST = "127.0.0.1"


def certificate(*hosts):
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, hosts[0])])
    now, day = datetime.datetime.now(datetime.UTC), datetime.timedelta(days=1)
    builder = x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number(), now - day, now + day)
    names = x509.SubjectAlternativeName([x509.DNSName(host) for host in hosts])
    chain = builder.add_extension(names, False).sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)
    pem = key.private_bytes(serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    return ProxyCertificate(hosts=hosts, chain=chain.decode(), key=pem.decode())


def route(host, *paths, **more):
    return Route(hosts=(host,), paths=paths, port="http", **more)


def service(name, ports, *routes):
    tasks = tuple(MappedTask(id=f"{name}-{port}", node_id="n1", host=HOST, ports={"http": port}) for port in ports)
    return MappedService(
        namespace="shop",
        name=name,
        ports=(MappedPort(name="http", numbers=(80,)),),
        tasks=tasks,
        routes=routes,
    )


@dataclass
class Answer:
    status: int
    headers: dict
    text: str

    @property
    def seen(self):
        """What the task says that it got."""
        assert self.status == 200, self.text
        return json.loads(self.text)


class Node:
    def __init__(self, data_dir):
        self.http, self.https = free_ports(2)
        self.settings = AgentSettings(
            node_id="n1",
            data_dir=data_dir,
            listen_address=f"{HOST}:1",
            proxy_http_port=self.http,
            proxy_https_port=self.https,
        )
        self.name_process = NameServerProcess(data_dir, HOST, data_dir / "resolv.conf", *free_ports(1))
        self.home = ProxyDirectory(data_dir / DIRECTORY_NAME)
        self.secrets = ProxySecrets(certificates=(certificate("app.test"),))
        self.network_settings = {}
        self.bodies = Counter()
        self.finish_slow = asyncio.Event()
        self.tasks = {}
        self.running = []

    async def __aenter__(self):
        await self.start_agent()
        return self

    async def __aexit__(self, *_):
        async with AsyncExitStack() as stack:  # runs every step, in reverse order, even if one of them fails
            for task in self.tasks.values():
                stack.push_async_callback(task.cleanup)
            stack.push_async_callback(self.names.tear_down)
            stack.push_async_callback(self.proxy.tear_down)
            stack.push_async_callback(self.stop_agent)

    async def start_agent(self, patience_s=200.0):
        await self.stop_agent()
        self.told = NodeNetwork()
        self.names = NameServer(self.name_process, "n1", None, lambda: None)
        self.proxy = Proxy(self.settings, self.names, self._hear, kernel_mode=False, hang_timeout_s=patience_s)
        self.running = [asyncio.create_task(part.run()) for part in (self.names, self.proxy)]

    async def stop_agent(self):
        for running in self.running:
            running.cancel()
        ends = await asyncio.gather(*self.running, return_exceptions=True)
        self.name_process.close()
        assert all(isinstance(end, asyncio.CancelledError) for end in ends), ends

    async def apply(self, *services, chosen=True, draining=False, **secrets):
        self.secrets = replace(self.secrets, **secrets)
        nodes = (MappedNode(id="n1", host=HOST, proxy=chosen, draining=draining),)
        self.map = ServiceMap(nodes=nodes, services=services, **self.network_settings)
        for part in (self.names, self.proxy):
            await part.apply(self.map, self.secrets)

    @property
    def pid(self):
        if process := find_process(self.home):
            process.release()
            return process.pid
        return None

    async def start_task(self, tls=None, handler=None):
        (port,) = free_ports(1)
        self.tasks[port] = runner = web.ServerRunner(web.Server(handler or self._answer), shutdown_timeout=0.1)
        await runner.setup()
        await web.TCPSite(runner, HOST, port, ssl_context=tls).start()
        return port

    def aim(self, url, headers=()):
        """Return the arguments by which aiohttp takes a URL, as it is written, to this proxy."""
        scheme, _, host, path = url.split("/", 3)
        port, tls = (self.https, {"ssl": False, "server_hostname": host}) if scheme == "https:" else (self.http, {})
        address = URL(f"{scheme}//{HOST}:{port}/{path}", encoded=True)
        return {"url": address, "headers": {"Host": host, **dict(headers)}, **tls}

    async def ask(self, url, data=None, headers=()):
        method = "GET" if data is None else "POST"
        async with aiohttp.ClientSession() as client:
            answer = await client.request(method, **self.aim(url, headers), data=data, allow_redirects=False)
            return Answer(answer.status, answer.headers, await answer.text())

    async def send_raw(self, path, host, *headers, source=HOST, preamble=b"", tls=False):
        """Send a GET request byte for byte, from the loopback address `source`. `preamble` precedes the handshake."""
        port = self.https if tls else self.http
        reader, writer = await asyncio.open_connection(HOST, port, local_addr=(source, 0))
        try:
            if tls:
                writer.write(preamble)
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
                context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
                await writer.start_tls(context, server_hostname=host)
            lines = (f"GET {path} HTTP/1.0", *([f"Host: {host}"] if host else ()), *headers, "", "")
            writer.write((b"" if tls else preamble) + "\r\n".join(lines).encode())
            head, _, body = (await reader.read()).decode().partition("\r\n\r\n")
        finally:
            writer.transport.abort()
        status, *fields = head.split("\r\n")
        return Answer(int(status.split()[1]), dict(field.split(": ", 1) for field in fields), body)

    async def until_served(self, url="https://app.test/"):
        expires_s, last = time.monotonic() + DEADLINE_S, None
        while time.monotonic() < expires_s:
            try:
                if (last := await self.ask(url)).status == 200 and self.told.http_port:
                    return
            except aiohttp.ClientError as error:
                last = error
            await asyncio.sleep(0.02)
        raise TimeoutError(f"{url}: {last}; {self.told}")

    def _hear(self):
        self.told = self.proxy.describe(NodeNetwork())

    async def _answer(self, request):
        port = request.transport.get_extra_info("sockname")[1]
        if request.path == "/ws":
            await (socket := web.WebSocketResponse()).prepare(request)
            async for message in socket:
                await socket.send_str(str(port) if message.data == "port?" else message.data)
            return socket
        if request.path == "/stream":
            await (stream := web.StreamResponse()).prepare(request)
            while True:
                await stream.write(b"line\n")
                await asyncio.sleep(0.5)
        body = await request.text()
        self.bodies[body or request.path] += 1
        if request.path == "/slow":
            await self.finish_slow.wait()
        if request.path == "/crash":
            request.transport.abort()
        headers = {name.title(): value for name, value in request.headers.items()}
        seen = {"port": port, "path": request.raw_path, "body": body, **headers}
        return web.json_response(seen, headers={"X-Powered-By": "tests"})
