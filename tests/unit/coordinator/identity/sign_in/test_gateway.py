"""The published host serves only its own origin, and anonymous clients reach only the sign-in."""

from cloudless.adapters.http.messages import HttpCaller
from cloudless.coordinator.httpapi.allowed_origins import CLIENT_HEADER
from cloudless.coordinator.httpapi.sign_in_endpoints import SESSION_COOKIE
from cloudless.core.identity.rate_limit import SOURCE_BURST
from tests.unit.coordinator.identity.sign_in.published_api import HOST, ORIGIN, PUBLIC_HEADERS, ROUTER, Client


async def test_every_route_requires_a_session_and_a_certificate_is_ignored(site):
    for route in ROUTER.routes:
        response = await site.admin.send(route.verb, route.path, headers=PUBLIC_HEADERS)
        assert (response.status, response.headers["Cloudless-Sign-In"]) == (401, "/console/sign-in.html")
    assert (await Client(site).send("GET", "/console/sign-in.html")).status == 200
    await Client(site).call("GET", "/openapi.json", status=401)
    ana = await site.sign_in()
    await ana.call("GET", "/openapi.json")
    await ana.call("POST", "/v1/enrol", {}, status=404)


async def test_a_cookie_works_only_on_the_published_host(site):
    ana = await site.sign_in()
    await ana.call("GET", "/v1/whoami", headers={"host": "shop.example.test"}, status=404)
    await ana.call("GET", "/v1/whoami", headers={CLIENT_HEADER: None}, status=401)


async def test_other_origins_are_rejected(site):
    ana = await site.sign_in()
    for origin in ("https://shop.example.test", f"https://a.{HOST}", f"http://{HOST}", f"{ORIGIN}:8443", "null", None):
        for path in ("/v1/console/links", "/auth/sign-out", "/auth/link", "/auth/oidc/finish"):
            await ana.call("POST", path, {}, {"origin": origin}, status=403)
        await ana.call("GET", "/v1/exec", headers={"origin": origin, "upgrade": "websocket"}, status=403)
    for client in (ana, site.admin):
        await client.call("GET", "/v1/whoami", headers={"origin": None, "sec-fetch-site": "same-site"}, status=403)
        await client.call("GET", "/v1/whoami", headers={"origin": None, "sec-fetch-site": "same-origin"})


async def test_the_cookies_of_a_sibling_neither_replace_nor_hide_the_session(site):
    ana, eve = await site.sign_in(), await site.sign_in("eve")
    ana.cookies = {"broken": '"{', f"\u2000{SESSION_COOKIE}": eve.token, **ana.cookies}
    assert (await ana.call("GET", "/v1/whoami"))["name"] == "ana"


async def test_anonymous_requests_are_limited_by_address(site):
    ana, direct = await site.sign_in(), Client(site)
    direct.caller = HttpCaller(PUBLIC_HEADERS[CLIENT_HEADER], b"")
    for number in range(int(SOURCE_BURST)):  # only the proxy can report an address
        await direct.send("GET", "/auth/methods", headers={CLIENT_HEADER: f"198.51.100.{number}"})
    await Client(site).call("GET", "/auth/methods", status=429)
    await Client(site).call("GET", "/auth/methods", headers={CLIENT_HEADER: "2001:db8::1"})
    await ana.call("POST", "/auth/sign-out")


async def test_malformed_sign_in_requests_are_client_errors(site):
    for body, status in ((None, 400), ([], 400), ({"token": 1}, 400), ({"token": "\ud800"}, 401), ("x" * 20_000, 413)):
        await Client(site).call("POST", "/auth/link", body, status=status)


async def test_the_local_proxy_reports_the_address_even_if_its_own_address_is_not_listed(site):
    browser = Client(site)
    browser.caller = HttpCaller("198.51.100.1", b"", is_local=True)
    await browser.call("POST", "/auth/link", {"token": await site.admin.create_link()})
    (session,) = (await browser.call("GET", "/v1/console/sessions"))["sessions"]
    assert session["address"] == PUBLIC_HEADERS[CLIENT_HEADER]
