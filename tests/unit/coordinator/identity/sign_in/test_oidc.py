"""Single sign-on against a scripted provider, which can return tokens that a real provider would never issue."""

import ssl
import time
from urllib.parse import parse_qsl, urlsplit

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer
from authlib.oauth2.rfc7636 import create_s256_code_challenge
from joserfc import jwt
from joserfc.jwk import ECKey

from cloudless.adapters.pki.encryption import ClusterKey
from cloudless.adapters.pki.server_certificates import build_root, new_key_pem, sign_host
from cloudless.coordinator.api.identity.sign_in.browser import ATTEMPT_TTL_S
from cloudless.coordinator.identity.secret_encryption import plan_secret_reencryption
from cloudless.core.identity import oidc_accounts
from cloudless.core.identity.key_rotation import keys_in_use
from cloudless.core.identity.session_lifecycle import OIDC_SESSION_TTL_S
from tests.unit.coordinator.identity.sign_in.published_api import Client

SETTINGS = "/v1/console/oidc"
SECRET = "the-client-secret-of-this-test"
KEY = ECKey.generate_key(parameters={"kid": "1"})


class Provider:
    def __init__(self, site):
        self.site, self.key, self.claims, self.metadata = site, KEY, {}, {}

    async def handle(self, request):
        if request.path == "/jwks_uri":
            return web.json_response({"keys": [KEY.as_dict(private=False)]})
        if request.path == "/token_endpoint":
            return web.json_response(self._issue(await request.post()))
        endpoints = {name: f"{self.url}/{name}" for name in ("authorization_endpoint", "token_endpoint", "jwks_uri")}
        supported = {
            "id_token_signing_alg_values_supported": ["ES256"],
            "token_endpoint_auth_methods_supported": ["client_secret_post"],
        }
        return web.json_response({"issuer": self.issuer, **endpoints, **supported, **self.metadata})

    def _issue(self, form):
        assert (form["client_id"], form.get("client_secret")) == ("console", self.secret or None)
        assert create_s256_code_challenge(form["code_verifier"]) == self.query["code_challenge"]
        now = int(time.time())
        claims = {"iss": self.issuer, "sub": "1", "aud": "console", "iat": now, "exp": now + 600, "email": "a@b.test"}
        token = jwt.encode(
            {"alg": "ES256", "kid": "1"}, claims | {"nonce": self.query["nonce"]} | self.claims, self.key
        )
        return {"access_token": "access", "token_type": "Bearer", "id_token": token}

    async def configure(self, path="", secret=SECRET, *, status=200):
        self.issuer, self.secret = self.url + path, secret
        settings = {"issuer": self.issuer, "clientId": "console", "clientSecret": secret}
        return await self.site.admin.call("PUT", SETTINGS, settings, status=status)

    async def start(self, browser):
        self.query = dict(parse_qsl(urlsplit((await browser.call("POST", "/auth/oidc/start"))["url"]).query))
        return {"state": self.query["state"], "code": "code"}

    async def sign_in(self, *, status=200, **claims):
        """Return the browser, and the account's ID if the account has no role."""
        browser, self.claims = Client(self.site), claims
        callback = await self.start(browser)
        self.site.restart()
        result = await browser.call("POST", "/auth/oidc/finish", callback, status=status)
        return browser, result.get("waitingAccountId")

    async def add_user(self):
        browser, account_id = await self.sign_in()
        assert not await browser.is_signed_in()
        await self.site.admin.call("PUT", "/v1/console/users/ana", {"role": "ROLE_VIEWER", "accountId": account_id})
        browser, _ = await self.sign_in()
        assert await browser.is_signed_in()
        return browser, account_id


@pytest.fixture
async def provider(site):
    provider = Provider(site)
    async with RawTestServer(provider.handle) as server:
        provider.url = f"http://127.0.0.1:{server.port}"
        await provider.configure()
        yield provider


async def test_only_the_issuer_and_subject_identify_a_user(site, provider):
    ana, account_id = await provider.add_user()
    renamed, _ = await provider.sign_in(email="new@b.test", preferred_username="root")
    assert (await renamed.call("GET", "/v1/whoami"))["name"] == "ana"
    assert (await provider.sign_in(sub="2"))[1] not in (None, account_id)
    await provider.configure("/other")
    assert (await provider.sign_in())[1] not in (None, account_id)
    assert not await ana.is_signed_in()


async def test_an_account_becomes_an_existing_user_only_on_request(site, provider):
    _, account_id = await provider.sign_in()
    await site.admin.call("PUT", "/v1/console/users/root", {"role": "ROLE_VIEWER", "accountId": account_id}, status=409)
    await site.admin.call("PUT", "/v1/console/users/root", {"accountId": account_id})
    browser, _ = await provider.sign_in()
    assert (await browser.call("GET", "/v1/whoami"))["name"] == "root"


async def test_invalid_id_tokens_are_rejected(site, provider):
    invalid = [{"iss": "other"}, {"aud": "other", "azp": "console"}, {"nonce": "other"}, {"exp": 1}, {"sub": ""}]
    for claims in invalid:
        await provider.sign_in(status=401, **claims)
    provider.key = ECKey.generate_key()
    await provider.sign_in(status=401)
    assert not oidc_accounts.list_accounts(site.view)


async def test_a_callback_must_match_a_recent_attempt_of_the_same_browser(site, provider):
    browser = Client(site)
    callback = await provider.start(browser)
    await Client(site).call("POST", "/auth/oidc/finish", callback, status=401)
    for changes in ({"state": "é"}, {"iss": "other"}, {"code": "", "error": "access_denied"}):
        await browser.call("POST", "/auth/oidc/finish", callback | changes, status=401)
    site.advance(ATTEMPT_TTL_S)
    await browser.call("POST", "/auth/oidc/finish", callback, status=401)


@pytest.mark.extended
@pytest.mark.parametrize("cause", ["expiry", "account", "provider", "user"])
async def test_an_invalid_session_never_becomes_valid_again(site, provider, cause):
    ana, account_id = await provider.add_user()
    site.advance(OIDC_SESSION_TTL_S if cause == "expiry" else 1)
    match cause:
        case "account":
            await site.admin.call("DELETE", f"{SETTINGS}/accounts/{account_id}")
        case "provider":
            await site.admin.call("DELETE", SETTINGS)
            await provider.configure()
        case "user":
            await site.admin.call("POST", "/v1/identities/person/ana/revoke", {})
            await site.sign_in("ana")
    assert not await ana.is_signed_in()
    assert bool((await provider.sign_in())[1]) == (cause in ("account", "user"))


async def test_waiting_accounts_are_bounded_and_displace_no_user(site, provider, monkeypatch):
    monkeypatch.setattr(oidc_accounts, "WAITING_ACCOUNTS_MAX", 2)
    await provider.add_user()
    for subject in "234":
        site.advance(1)
        await provider.sign_in(sub=subject)
    assert [account.subject for account in oidc_accounts.list_accounts(site.view)] == ["1", "3", "4"]


async def test_the_secret_is_never_disclosed_and_survives_a_key_rotation(site, provider):
    key = ClusterKey.new()
    await site.service.issuer.add_key(key)
    (put,) = plan_secret_reencryption(site.view, site.service.issuer, key).puts
    await site.put(put.key, put.record)
    assert key.name in keys_in_use(site.view)
    await provider.sign_in()
    assert SECRET not in str(await site.admin.call("GET", SETTINGS))
    assert not site.has_stored(SECRET)


async def test_a_wrong_issuer_keeps_the_previous_settings(site, provider):
    for issuer, reason in ((f"{provider.url}/", "instead of"), (provider.url.replace("http", "ftp"), "https://")):
        problem = await site.admin.call("PUT", SETTINGS, {"issuer": issuer, "clientId": "console"}, status=400)
        assert reason in problem["detail"]
    await provider.sign_in()


@pytest.mark.parametrize(
    ("metadata", "advice"),
    [
        ({"id_token_signing_alg_values_supported": ["HS256"]}, "select a signing key"),
        ({"issuer": "https://login.example.com/{tenantid}/v2.0"}, "your tenant ID"),
    ],
)
async def test_an_unusable_provider_is_rejected_with_advice(provider, metadata, advice):
    provider.metadata = metadata
    assert advice in (await provider.configure(status=400))["detail"]


async def test_a_public_client_sends_no_secret(provider):
    await provider.configure(secret="")
    await provider.add_user()


@pytest.mark.extended
async def test_an_https_provider_must_have_a_trusted_certificate(site, tmp_path, monkeypatch):
    key, root_key, now_ms = new_key_pem(), new_key_pem(), int(time.time() * 1000)
    root, root_file, server_file = build_root(root_key, now_ms), tmp_path / "root.pem", tmp_path / "server.pem"
    root_file.write_text(root)
    server_file.write_text(sign_host("127.0.0.1", key, root, root_key, now_ms).pem + key.decode())
    tls, provider = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), Provider(site)
    tls.load_cert_chain(server_file)
    server = RawTestServer(provider.handle)
    await server.start_server(ssl=tls)
    async with server:
        provider.url = f"https://127.0.0.1:{server.port}"
        assert "could not be verified" in (await provider.configure(status=400))["detail"]
        monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(root_file))
        await provider.configure()
        browser, _ = await provider.add_user()
        callback = await provider.start(browser)
        monkeypatch.delenv("REQUESTS_CA_BUNDLE")
        problem = await browser.call("POST", "/auth/oidc/finish", callback, status=503)
        assert "could not be verified" in problem["detail"]


async def test_deleting_an_account_revokes_the_tokens_and_invitations_of_its_sessions(site, provider):
    ana, account_id = await provider.add_user()
    await site.admin.call("PUT", "/v1/console/users/ana", {"role": "ROLE_ADMIN"})
    await ana.create_token()
    invitation = await ana.create_link(name="root")
    await site.admin.call("DELETE", f"{SETTINGS}/accounts/{account_id}")
    assert not await site.list_tokens()
    await site.use_link(invitation, status=401)
