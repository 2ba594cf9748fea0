"""The setup that `test_dns` shares with other test modules."""

from __future__ import annotations

import dns.asyncquery
import dns.asyncresolver
import dns.edns
import dns.exception
import dns.flags
import dns.message
import dns.nameserver
import dns.opcode
import dns.rcode
import dns.rdatatype
import dns.resolver

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.dns.rate_limiter import DnsLimits
from cloudless.adapters.dns.server import DnsServer
from cloudless.adapters.dns.wire_format import ZoneSettings, respond
from cloudless.core.network.service_discovery import Question, Reply, Requester, Zone, answer
from tests.harness.builders import TestCluster
from tests.unit.core.network.service_discovery.cluster import build_cluster
from tests.waiting import DEADLINE_S

TERMS = ZoneSettings("cloudless", 5)
WEB = "web.default.svc.cloudless."
CLUSTER = build_cluster()


def answer_of(raw: bytes, *, datagram: bool = True, cluster: TestCluster = CLUSTER) -> bytes | None:
    def decide(question: Question) -> Reply:
        return answer(cluster.machine, Zone("cloudless"), question, Requester())

    return respond(raw, decide, TERMS, datagram=datagram)


class Responder:
    """A listening server on a free port."""

    def __init__(self, limits: DnsLimits | None = None, cluster: TestCluster = CLUSTER) -> None:
        self.cluster = cluster
        self.server = DnsServer("127.0.0.1:0", self._respond, SystemClock(), limits)
        self.port = 0

    def _respond(self, raw: bytes, client: str, datagram: bool) -> bytes | None:
        return answer_of(raw, datagram=datagram, cluster=self.cluster)

    async def udp(self, query: dns.message.Message, timeout_s: float = DEADLINE_S) -> dns.message.Message:
        return await dns.asyncquery.udp(query, "127.0.0.1", timeout_s, self.port, ignore_unexpected=True)

    async def tcp(self, query: dns.message.Message) -> dns.message.Message:
        return await dns.asyncquery.tcp(query, "127.0.0.1", DEADLINE_S, self.port)

    def resolver(self) -> dns.asyncresolver.Resolver:
        resolver = dns.asyncresolver.Resolver(configure=False)
        resolver.nameservers = [dns.nameserver.Do53Nameserver("127.0.0.1", self.port)]
        resolver.lifetime = resolver.timeout = DEADLINE_S
        return resolver
