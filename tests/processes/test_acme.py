"""The leader's ACME client against real authorities, Caddy's and Pebble, and against servers that are none."""

import asyncio
import shutil
import time
from contextlib import closing

import dns.message
import dns.rrset
import pytest
from aiohttp import web

from cloudless.adapters.acme.session import AcmeSession
from tests.acme_authority import AcmeAuthority
from tests.processes.acme_fixtures import answering, failure_at, run_pebble, settled
from tests.unit.coordinator.network.certificates.rig import rigged
from tests.waiting import until

pytestmark = pytest.mark.integration


def as_proxy(rig):
    def respond(request):
        if request.host.startswith("elsewhere"):
            return web.Response(status=404)
        return web.Response(text=rig.challenges[request.path.rpartition("/")[2]])

    return answering(respond)


async def issue_fail_renew_and_resume(rig, directory, roots):
    await rig.use(directory, roots, "ann@example.com")
    hosts = ("app.test", f"{'a' * 63}.test", "elsewhere.test")
    async with rig.leading():
        for count, host in enumerate(hosts, 1):  # Caddy's authority can fail with 500 if an account's orders overlap.
            await rig.route(*hosts[:count])
            await settled(rig, host)
        assert [rig.status(host).problem for host in hosts[:2]] == ["", ""]
        assert rig.status("elsewhere.test").problem.startswith("the certificate authority reported: ")
    first, fetched = await rig.served(), []

    class Dying(AcmeSession):
        async def finish_order(self, order, request_pem):
            fetched.append((await super().finish_order(order, request_pem)).decode())
            await asyncio.Event().wait()

    await rig.use(directory, roots, "bob@example.com")
    await rig.call("RenewCertificate", host="app.test")
    async with rig.leading(Dying):
        await until(lambda: fetched or rig.status().problem)
    assert (rig.status().problem, await rig.served()) == ("", first)
    rig.clock.ahead_ms += 10_000
    async with rig.leading():
        assert (await settled(rig)).problem == ""
    assert (await rig.served())["app.test"].chain == fetched[0] != first["app.test"].chain


async def test_caddy_issues_and_the_next_leader_fetches_what_the_last_one_ordered(tmp_path, caddy_binary):
    async with rigged(tmp_path) as rig, as_proxy(rig) as port:
        with AcmeAuthority(caddy_binary, tmp_path / "ca", validate_at=f"127.0.0.1:{port}") as authority:
            await issue_fail_renew_and_resume(rig, authority.directory, authority.root_file.read_text())
            assert "--acme-roots" in (await failure_at(authority.directory)).error
        assert "cannot be reached: Connection refused" in (await failure_at(authority.directory)).error


class Loopback(asyncio.DatagramProtocol):
    """A name server for which every host is this machine."""

    def connection_made(self, transport):
        self.transport = transport

    def datagram_received(self, data, address):
        answer = dns.message.make_response(dns.message.from_wire(data))
        if answer.question[0].rdtype == dns.rdatatype.A:
            answer.answer.append(dns.rrset.from_text(answer.question[0].name, 0, "IN", "A", "127.0.0.1"))
        self.transport.sendto(answer.to_wire(), address)


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("pebble"), reason="needs Debian's pebble")
@pytest.mark.parametrize("reused_percent", ["0", "100"])
async def test_pebble_issues_in_spite_of_bad_nonces_and_reused_authorizations(tmp_path, reused_percent):
    names, _ = await asyncio.get_running_loop().create_datagram_endpoint(Loopback, ("127.0.0.1", 0))
    resolver = f"127.0.0.1:{names.get_extra_info('sockname')[1]}"
    env = {"PEBBLE_WFE_NONCEREJECT": "40", "PEBBLE_AUTHZREUSE": reused_percent}
    with closing(names):
        async with rigged(tmp_path) as rig, as_proxy(rig) as port, run_pebble(tmp_path, resolver, port, **env) as ca:
            await issue_fail_renew_and_resume(rig, *ca)


@pytest.mark.parametrize(
    ("header", "pause_s"), [("7200", 7200), ("soon", 3600), ("Fri, 01 Jan 2100 00:00:00 GMT", 1e8)]
)
async def test_a_rate_limit_is_reported_with_the_message_of_the_authority(header, pause_s):
    problem = {"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many\n\x1b[2J"}
    began_s = int(time.time())
    async with answering(lambda _: web.json_response(problem, status=429, headers={"Retry-After": header})) as port:
        failure = await failure_at(f"http://127.0.0.1:{port}/")
    assert failure.error == "the certificate authority reported: too many \\u001b[2J (rateLimited)"
    assert failure.retry_after_ms >= (began_s + pause_s) * 1000


@pytest.mark.parametrize("status", [200, 503])
@pytest.mark.parametrize("body", ["<html>", "[]", "{}", pytest.param(" " * 300_000, id="long")])
async def test_a_server_that_is_no_authority_is_a_failure_like_any_other(status, body):
    async with answering(lambda _: web.Response(status=status, text=body)) as port:
        failure = await failure_at(f"http://127.0.0.1:{port}/")
    assert f"HTTP {status}" in failure.error
    assert not failure.refused
