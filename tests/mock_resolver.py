"""A host's resolver of the tests' own, and a service map to go with it."""

from __future__ import annotations

import socket
import socketserver
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import dns.message
import dns.query
import dns.rcode
import dns.rdatatype
import dns.rrset

from cloudless.core.network.service_map import MappedNode, MappedPort, MappedService, MappedTask, ServiceMap

NAME_SERVER = "10.218.0.1"


def service(name="db", namespace="shop", address="10.218.0.2", tasks=1, **more) -> MappedService:
    """Return a workload with the port `sql`, whose tasks take turns on the nodes n1 to n3."""
    placed = tuple(
        MappedTask(id=f"{name}-{n}", node_id=f"n{n % 3 + 1}", host=f"10.0.0.{n % 3 + 1}", ports={"sql": 20000 + n})
        for n in range(tasks)
    )
    ports = (MappedPort(name="sql", numbers=(5432,)),) if address else ()
    return MappedService(namespace=namespace, name=name, address=address, ports=ports, tasks=placed, **more)


def map_of(*services: MappedService) -> ServiceMap:
    nodes = tuple(MappedNode(id=f"n{n}", host=f"10.0.0.{n}") for n in (1, 2, 3))
    return ServiceMap(service_range="10.218.0.0/16", name_server=NAME_SERVER, nodes=nodes, services=services)


@contextmanager
def mock_resolver(host: str, port: int, addresses: dict[str, str]) -> Iterator[list[str]]:
    """Answer with `addresses` over UDP and TCP, and deny all other names. Gives the names that were asked for."""
    asked: list[str] = []

    def respond(query: dns.message.Message) -> bytes:
        question, response = query.question[0], dns.message.make_response(query, recursion_available=True)
        asked.append(name := question.name.to_text(omit_final_dot=True))
        if name not in addresses:
            response.set_rcode(dns.rcode.NXDOMAIN)
        elif question.rdtype == dns.rdatatype.A:
            response.answer.append(dns.rrset.from_text(question.name, 0, "IN", "A", addresses[name]))
        return response.to_wire()

    def handle(request, client, _) -> None:
        if isinstance(request, socket.socket):
            dns.query.send_tcp(request, respond(dns.query.receive_tcp(request)[0]))
        else:
            request[1].sendto(respond(dns.message.from_wire(request[0])), client)

    class TcpServer(socketserver.TCPServer):
        allow_reuse_address = True

    with socketserver.UDPServer((host, port), handle) as udp, TcpServer((host, port), handle) as tcp:
        for server in (udp, tcp):
            threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield asked
        finally:
            udp.shutdown()
            tcp.shutdown()
