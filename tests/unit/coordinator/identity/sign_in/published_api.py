"""The HTTP API of a published console with the real authorizer and handlers, over a store in memory."""

import json
from types import SimpleNamespace

from cloudless import __version__
from cloudless.adapters.http.messages import HttpCaller, HttpRequest, HttpResponse
from cloudless.coordinator.api.grpc_services import SERVICES
from cloudless.coordinator.api.identity.ci_credentials import CiCredentialHandlers
from cloudless.coordinator.api.identity.sign_in.browser import BrowserSignIn
from cloudless.coordinator.api.identity.sign_in.provider import ProviderHandlers
from cloudless.coordinator.api.identity.sign_in.sessions import SessionHandlers
from cloudless.coordinator.api.identity.sign_in.users import UserHandlers
from cloudless.coordinator.api.network.console_address import ConsoleAddressHandlers
from cloudless.coordinator.httpapi.allowed_origins import CLIENT_HEADER
from cloudless.coordinator.httpapi.api import CallContext, HttpApi
from cloudless.coordinator.httpapi.public_gateway import PublicGateway
from cloudless.coordinator.httpapi.routes import Router, build_routes
from cloudless.coordinator.httpapi.sign_in_endpoints import SESSION_COOKIE
from cloudless.coordinator.identity.authorizer import Authorizer
from cloudless.coordinator.identity.caller import find_current_caller, set_current_caller
from cloudless.core import keys
from cloudless.core.model import ClusterRecord, PublishedConsole
from cloudless.core.versions import level_of
from tests.unit.coordinator.identity.serving import CLUSTER_ID

HOST = "console.example.test"
ORIGIN = f"https://{HOST}"
PUBLIC_HEADERS = {"host": HOST, "origin": ORIGIN, CLIENT_HEADER: "192.0.2.7"}
ROUTER = Router(build_routes(SERVICES))


class Client:
    """A browser with cookies, or a direct client if it has a certificate."""

    def __init__(self, site, certificate=b""):
        self.site, self.caller, self.cookies = site, HttpCaller("127.0.0.1", certificate), {}

    async def send(self, verb, target, body=None, headers=None):
        async def read():
            return b"" if body is None else json.dumps(body).encode()

        cookie = "; ".join(f"{name}={value}" for name, value in self.cookies.items())
        defaults = {} if self.caller.certificate_pem else {**PUBLIC_HEADERS, "cookie": cookie}
        merged = {"content-type": "application/json", **defaults, **(headers or {})}
        path, _, query = target.partition("?")
        sent = {name: value for name, value in merged.items() if value is not None}
        request = HttpRequest(verb, path, query, sent, self.caller, read, secure=True)
        response = await self.site.api.handle(request)
        assert isinstance(response, HttpResponse)
        if "Set-Cookie" in response.headers:
            name, _, value = response.headers["Set-Cookie"].partition(";")[0].partition("=")
            self.cookies[name] = value
        return response

    async def call(self, verb, target, body=None, headers=None, *, status=200):
        response = await self.send(verb, target, body, headers)
        assert response.status == status, response.text
        return json.loads(response.text)

    async def create_link(self, **fields):
        return (await self.call("POST", "/v1/console/links", fields))["url"].partition("#token=")[2]

    async def create_token(self):
        return (await self.call("POST", "/v1/tokens", {"role": "ROLE_ADMIN"}))["id"]

    async def is_signed_in(self):
        return {200: True, 401: False}[(await self.send("GET", "/v1/whoami")).status]

    @property
    def token(self):
        return self.cookies[SESSION_COOKIE]

    @property
    def session_path(self):
        return f"/v1/console/sessions/{self.token.partition('.')[0]}"

    def open_stream(self, method):
        """Authorize a stream, and return the check that the server repeats while the stream is open."""
        name, context = f"cloudless.rpc.v1.{method}", CallContext(HttpCaller("", b"", self.token), None)
        self.site.authorizer.enter(name, context)
        caller = find_current_caller()

        def check(message=None):
            set_current_caller(caller)
            self.site.authorizer.check(name, message, context)

        return check


class Site:
    def __init__(self, service):
        self.service, self.view = service, service.view
        self.staleness_s = 0.0
        self.authorizer = Authorizer(
            lambda: self.view, lambda: CLUSTER_ID, clock=service.clock, get_staleness_s=lambda: self.staleness_s
        )
        self.restart()

    def restart(self):
        """Discard everything that is not stored, as if the next request reached another coordinator."""
        service = self.service
        classes = (SessionHandlers, UserHandlers, ProviderHandlers, ConsoleAddressHandlers, CiCredentialHandlers)
        handlers = [service.admin, service.enrolment, *(build(service) for build in classes)]
        sign_in = BrowserSignIn(service)
        sign_in.clock = SimpleNamespace(wall_ms=service.clock.wall_ms, monotonic_s=lambda: 0.0)

        def resolve(component, method):
            return next(getattr(owner, method) for owner in handlers if hasattr(owner, method))

        def build_gateway(assets):
            return PublicGateway(lambda: sign_in, assets)

        self.api = HttpApi("c1", ROUTER, resolve, self.authorizer, lambda: "{}", build_gateway=build_gateway)

    async def start(self):
        await self.put(keys.CLUSTER, ClusterRecord(id=CLUSTER_ID, feature_level=level_of(__version__)))
        await self.publish(1)
        self.admin = await self.enroll("root", "ROLE_ADMIN")

    async def put(self, key, record):
        await self.service.cluster.put(key, record)
        await self.service.cluster.replica.linearize(timeout_s=60)

    async def publish(self, at_ms):
        await self.put(keys.PUBLISHED_CONSOLE, PublishedConsole(host=HOST, published_at_ms=at_ms))

    async def enroll(self, name, role):
        set_current_caller(None)
        token = await self.service.create_token(role=role, names=[name])
        return Client(self, (await self.service.enrol(token.token, name)).issued.chain_pem.encode())

    async def use_link(self, token, *, status=200):
        browser = Client(self)
        await browser.call("POST", "/auth/link", {"token": token}, status=status)
        return browser

    async def sign_in(self, name="ana", role="ROLE_OPERATOR", **fields):
        return await self.use_link(await self.admin.create_link(name=name, role=role, **fields))

    async def list_tokens(self):
        return {token["id"] for token in (await self.admin.call("GET", "/v1/tokens")).get("tokens", ())}

    def advance(self, seconds):
        self.service.clock.ahead_ms += seconds * 1000

    def has_stored(self, text):
        return any(text.encode() in event.kv.value for event in self.service.cluster.memory.events_after(0))
