"""What routes do, asked of one real Caddy that has them all."""

import asyncio
import base64
import ssl
from dataclasses import replace

import aiohttp
import bcrypt
import grpc
import pytest
import pytest_asyncio
from grpc_health.v1 import health, health_pb2, health_pb2_grpc

from cloudless.core.model import RouteProtocol, RouteTls
from cloudless.core.network.proxy.route_digests import digest_certificate, digest_route
from tests.processes.proxy.rig import HOST, Node, certificate, route, service

pytestmark = [pytest.mark.integration, pytest.mark.asyncio(loop_scope="module")]

TEXTS = (
    "{env.HOME}",
    r"\{env.HOME}",
    "{{env.HOME}}",
    r"\\{env.HOME\}",
    '{"a": {"b": 1}}',
    "}",
    "a\\",
    "{http.request.host}",
)
HEADERS = {f"X-Text-{number}": text for number, text in enumerate(TEXTS)}
APP, WILD = certificate("app.test", "other.test"), certificate("*.app.test")
EXACT = certificate("exact.app.test")


def login(pair):
    return {"Authorization": "Basic " + base64.b64encode(pair.encode()).decode()}


def web_routes():
    return (
        route("app.test"),
        route("app.test", "/Api/v1.0", "/büro", strip_path=True),
        route("app.test", "/admin", "/a/private", basic_auth="users"),
        route("app.test", "/lost", basic_auth="missing"),
        route("app.test", "/small", body_bytes_max=10),
        route("app.test", "/both", allow_http=True),
        route("app.test", "/text", request_headers=HEADERS, response_headers=HEADERS),
        route("app.test", "/less", request_headers={"cookie": "", "host": "in"}, response_headers={"x-powered-by": ""}),
        route("app.test", "/glob", response_headers={"*": ""}),
        route("app.test", "/refused", body_bytes_max=2**70),
        route("app.test", "/moved", redirect="/{env.HOME}"),
        route("app.test", "/blog", redirect="https://blog.test", strip_path=True),
        route("www.app.test", redirect="app.test"),
        route("old.app.test", redirect="https://new.test/start"),
        route("*.app.test"),
        route("exact.app.test", "/only"),
        route("plain.test", tls=RouteTls.NONE),
    )


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def node(tmp_path_factory, chosen_caddy):
    server = grpc.aio.server()
    health_pb2_grpc.add_HealthServicer_to_server(health.aio.HealthServicer(), server)
    grpc_port = server.add_insecure_port(f"{HOST}:0")
    await server.start()
    tls, own = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), certificate("task")
    (pem := tmp_path_factory.mktemp("task") / "pem").write_text(own.chain + own.key)
    tls.load_cert_chain(pem)
    hashed = bcrypt.hashpw(b"secret", bcrypt.gensalt(4)).decode()
    async with Node(tmp_path_factory.mktemp("node")) as node:
        await node.apply(
            service("web", [await node.start_task()], *web_routes()),
            service("idle", [], route("idle.app.test")),
            service("rpc", [grpc_port], route("rpc.app.test", protocol=RouteProtocol.GRPC, allow_http=True)),
            service("tls", [await node.start_task(tls)], route("tls.app.test", protocol=RouteProtocol.HTTPS)),
            certificates=(replace(APP, hosts=("app.test",)), WILD, EXACT, replace(certificate("bad.test"), key="no")),
            logins={"shop/users": f"ann:{hashed}\n{{env.HOME}}:{hashed}\nnonsense"},
            challenges={"to-ken_1": "answer.{env.HOME}"},
        )
        await node.until_served()
        yield node
    await server.stop(None)


async def test_a_task_receives_the_real_client_address_despite_forged_headers(node):
    claims = dict.fromkeys(("X-Forwarded-For", "X-Forwarded-Prefix", "X-Real-Ip", "Forwarded"), "claimed")
    seen = (await node.ask("https://app.test/a%2Fb?c=d", "hello", claims)).seen
    assert (seen["path"], seen["body"], seen["X-Forwarded-Proto"]) == ("/a%2Fb?c=d", "hello", "https")
    assert seen["Host"] == seen["X-Forwarded-Host"] == "app.test"
    assert seen["X-Forwarded-For"] == seen["X-Real-Ip"] == HOST
    assert "claimed" not in seen.values()
    assert (await node.ask("https://app.test/api/v1.0")).seen["X-Forwarded-Prefix"] == "/Api/v1.0"


async def test_other_spellings_of_forwarding_headers_are_deleted_but_unrelated_headers_arrive(node):
    forged = ("X_Forwarded_For", "x-forwarded_host", "X_Forwarded-Proto", "X.Forwarded.For", "X_Real_IP", "X-Real_Ip")
    seen = (await node.ask("https://app.test/", headers=dict.fromkeys(forged, "forged") | {"Api_Key": "1"})).seen
    assert "forged" not in seen.values()
    assert seen["Api_Key"] == "1"


async def test_headers_may_be_larger_than_the_default_limit_of_newer_caddy_versions(node):
    cookies = {f"Cookie-{number}": "x" * 4000 for number in range(10)}
    assert cookies.items() <= (await node.ask("https://app.test/", headers=cookies)).seen.items()


@pytest.mark.parametrize(
    ("url", "path"),
    [
        ("https://app.test/api/v1.0/a%2Fb?c", "/a%2Fb?c"),
        ("https://app.test/Api/v1.0", "/"),
        ("https://app.test/api/v1x0", "/api/v1x0"),
        ("https://app.test/b%C3%BCro/x", "/x"),
        ("https://app.test/administer", "/administer"),
        ("https://any.app.test/x", "/x"),
        ("https://tls.app.test/x", "/x"),
        ("http://app.test/both", "/both"),
        ("http://plain.test/.well-known/acme-challenge/its-own", "/.well-known/acme-challenge/its-own"),
    ],
)
async def test_the_longest_path_wins_and_is_taken_off(node, url, path):
    assert (await node.ask(url)).seen["path"] == path


PATHS = (
    "/a%2Fb%2fc",
    "//a//b//",
    "/%41%7e%c3%A4",
    "/a;b=c,d+e:f@g$1&",
    "/%2525",
    "/a?",
    "/a?b=%2f&&c;d|{e}",
    "/(a)%20[b]",
)


@pytest.mark.parametrize("prefix", ["", "/api/v1.0", "//%41pi%2fV1%2E0", "/B%C3%9Cro"])
async def test_the_rest_of_a_path_arrives_byte_for_byte(node, prefix):
    assert [(await node.send_raw(prefix + path, "app.test", tls=True)).seen["path"] for path in PATHS] == list(PATHS)


@pytest.mark.parametrize(
    ("path", "received"),
    [
        ("/(a)!'*[b]", "/(a)!'*[b]"),
        ("/a%2fb|c$1//{env.HOME}?d|", "/a%2fb%7Cc$1//%7Benv.HOME%7D?d|"),
        ('/api/v1.0/a%2Fb"#<>\\^`', "/a%2Fb%22%23%3C%3E%5C%5E%60"),
        ("/ä|", "/%C3%A4%7C"),
        ("/ä%2Fb", "/%C3%A4%2Fb"),
        ("/büro/ä%2f%3B%41//b", "/%C3%A4%2f%3B%41//b"),
        ("/ä!'()*[]%21%28%25%2528%252F", "/%C3%A4!'()*[]%21%28%25%2528%252F"),
        ("/api/v1.0/(a)|", "/(a)%7C"),
        ("https://app.test/a%2Fb|?c", "/a%2Fb%7C?c"),
        ("/api/v1.0/(a)", "/%28a%29"),
    ],
)
async def test_a_character_that_caddy_must_encode_does_not_change_the_escapes_of_the_path(node, path, received):
    seen = (await node.send_raw(path, "app.test", tls=True)).seen
    assert (seen["path"], seen.get("Cloudless-Raw-Path")) == (received, None)


@pytest.mark.parametrize("path", ["/admin/ä%2Fb", "/%61dmin%2Fä", "/admin\\x%25"])
async def test_a_path_with_an_invalid_character_still_requires_its_login(node, path):
    assert (await node.send_raw(path, "app.test", tls=True)).status == 401


@pytest.mark.parametrize("path", ["/ä%2F../b", "/api/v1.0/../x", "/api/v1.0/%2E%2e%2Fx|", "/x/."])
async def test_a_path_with_a_dot_segment_is_rejected(node, path):
    assert (await node.send_raw(path, "app.test", tls=True)).status == 400


@pytest.mark.parametrize(
    ("url", "location"),
    [
        ("http://app.test/admin?a={env.HOME}", "https://app.test:PORT/admin?a={env.HOME}"),
        ("https://www.app.test/a?b", "https://app.test:PORT/a?b"),
        ("https://old.app.test/a?b", "https://new.test/start"),
        ("https://app.test/blog/a?b", "https://blog.test/a?b"),
        ("https://app.test/blog", "https://blog.test/"),
        ("https://app.test/moved", "/{env.HOME}"),
    ],
)
async def test_redirects_name_the_right_port_and_path(node, url, location):
    answer = await node.ask(url)
    assert (answer.status, answer.headers["Location"]) == (308, location.replace("PORT", str(node.https)))


@pytest.mark.parametrize(
    ("url", "status"),
    [
        ("http://nobody.test/", 404),
        ("http://two.labels.app.test/", 404),
        ("https://exact.app.test/else", 404),
        ("https://idle.app.test/", 503),
        ("https://app.test/glob", 503),
        ("https://app.test/refused", 503),
    ],
)
async def test_what_cannot_be_served_gets_a_plain_page(node, url, status):
    answer = await node.ask(url)
    assert (answer.status, answer.text[:3]) == (status, str(status))


async def test_configuration_that_caddy_rejects_is_reported(node):
    assert "the certificate for bad.test" in node.told.proxy_fault
    assert "the route of workload shop/web for app.test" in node.told.proxy_fault


async def test_a_deployment_need_not_wait_for_configuration_that_caddy_rejects(node):
    expected = {digest_route(item.owner, item.route) for item in node.proxy.list_routes()}
    assert {*expected, digest_certificate("bad.test")} <= set(node.told.loaded_digests.split())


@pytest.mark.parametrize(
    "path",
    [
        *("admin", "/admin", "ADMIN/x", "%61dmin", "admin%2Fx", "admin;x", "%5Cadmin", "a;x/private", "a//private"),
        *("a/../admin", "a/%2e%2e/admin", "a/..;/admin", "admin/../x", "./admin"),
    ],
)
async def test_no_spelling_of_a_path_gets_around_its_login(node, path):
    assert (await node.ask(f"https://app.test/{path}")).status in (400, 401)


async def test_a_login_lets_in_whom_the_secret_names(node):
    assert "Basic" in (await node.ask("https://app.test/admin")).headers["WWW-Authenticate"]
    for pair, status in (("ann:secret", 200), ("{env.HOME}:secret", 200), ("ann:wrong", 401)):
        assert (await node.ask("https://app.test/admin", headers=login(pair))).status == status
    assert (await node.ask("https://app.test/lost", headers=login("ann:secret"))).status == 401


async def test_headers_are_set_as_they_are_written(node):
    answer = await node.ask("https://app.test/text")
    assert {name: answer.seen[name] for name in HEADERS} == HEADERS
    assert {name: answer.headers[name] for name in HEADERS} == HEADERS


async def test_headers_are_removed_and_replaced(node):
    answer = await node.ask("https://app.test/less", headers={"Cookie": "a=b"})
    assert (answer.seen["Host"], answer.seen.get("Cookie"), answer.headers.get("X-Powered-By")) == ("in", None, None)


async def test_a_body_is_limited_whether_announced_or_not(node):
    async def chunks():
        yield b"x" * 11

    answers = [await node.ask("https://app.test/small", body) for body in (None, "x" * 10, "x" * 11, chunks())]
    assert [answer.status for answer in answers] == [200, 200, 413, 413]


async def test_a_request_that_arrived_is_not_sent_again(node):
    assert (await node.ask("https://app.test/crash", "once")).status == 502
    assert (await node.ask("https://app.test/crash")).status == 502
    assert node.bodies["once"] == 1
    assert node.bodies["/crash"] < 10  # a GET is, once for each kept connection


@pytest.mark.parametrize("host", ["app.test", "www.app.test", "nobody.test"])
async def test_a_challenge_is_answered_before_all_else(node, host):
    assert (await node.ask(f"http://{host}/.well-known/acme-challenge/to-ken_1")).text == "answer.{env.HOME}"


async def test_an_answer_arrives_before_it_has_ended(node):
    async with aiohttp.ClientSession() as client, client.get(**node.aim("https://app.test/stream")) as answer:
        assert await answer.content.readline() == b"line\n"


async def test_grpc_calls_and_streams_pass(node):
    trust, options = grpc.ssl_channel_credentials(WILD.chain.encode()), [("grpc.default_authority", "rpc.app.test")]
    for channel in (
        grpc.aio.secure_channel(f"{HOST}:{node.https}", trust, options),
        grpc.aio.insecure_channel(f"{HOST}:{node.http}", options),
    ):
        async with channel:
            stub, request = health_pb2_grpc.HealthStub(channel), health_pb2.HealthCheckRequest()
            assert (await stub.Check(request)).status == (await stub.Watch(request).read()).status == 1


async def test_a_certificate_is_shown_only_for_the_hosts_that_it_is_given_for(node):
    async def greet(host, trusted):
        trust = ssl.create_default_context(cadata=trusted.chain)
        (await asyncio.open_connection(HOST, node.https, ssl=trust, server_hostname=host))[1].transport.abort()

    for host, shown in (("app.test", APP), ("exact.app.test", EXACT), ("any.app.test", WILD)):
        await greet(host, shown)
    with pytest.raises((ssl.SSLError, ConnectionError)):
        await greet("other.test", APP)


async def test_no_key_or_login_is_on_disk(node):
    files = [path for path in node.settings.data_dir.rglob("*") if path.is_file()]
    assert files
    for secret in ("PRIVATE KEY", APP.key.splitlines()[2], "$2b$"):
        assert not [path for path in files if secret.encode() in path.read_bytes()]
