"""Lookups of tags and layouts, against the reference registry and a mock with token authentication."""

import io
import json
import shutil
import subprocess
from base64 import b64encode
from contextlib import closing

import pytest
import requests

from cloudless.adapters.docker.images import registry_endpoints
from cloudless.adapters.docker.images.layout_lookup import look_up_layout
from cloudless.adapters.docker.images.registry_auth import read_node_credentials
from cloudless.adapters.docker.images.tag_lookup import look_up_tag
from cloudless.core.artifacts.image_layout import ImageLayout
from cloudless.errors import TemporaryError
from tests.distribution_registry import PASSWORD, USER, DistributionRegistry
from tests.processes.image_registry import ImageRegistry

pytestmark = [pytest.mark.integration, pytest.mark.docker]

INFO = {"RegistryConfig": {"InsecureRegistryCIDRs": ["::1/128", "127.0.0.0/8"]}}
LOGIN = {"username": USER, "password": PASSWORD}


async def test_each_lookup_is_one_head_request_and_an_index_keeps_its_own_digest(tmp_path):
    with closing(DistributionRegistry(tmp_path)) as registry:
        single, index = registry.push("web:latest", "a"), registry.push("team/db:1", "a", ("amd64", "arm64"))
        registry.take_requests()
        assert await look_up_tag(INFO, f"{registry.address}/web", {}) == (single, False)
        assert await look_up_tag(INFO, f"{registry.address}/team/db:1", {}) == (index, True)
        with pytest.raises(TemporaryError, match="no longer has this tag"):
            await look_up_tag(INFO, f"{registry.address}/web:2", {})
        with pytest.raises(TemporaryError, match="TLS"):  # Only an insecure registry may use plaintext.
            await look_up_tag({}, f"{registry.address}/web", LOGIN)
        assert registry.take_requests() == [
            "HEAD /v2/web/manifests/latest 200",
            "HEAD /v2/team/db/manifests/1 200",
            "HEAD /v2/web/manifests/2 404",
        ]


@pytest.mark.parametrize("uses_token", [False, True])
async def test_the_layout_of_an_image_is_read_without_its_layers(uses_token):
    config = {"Env": ["PG_MAJOR=17", "PGDATA=/data/pg"], "Volumes": {"/data/": {}}}
    with ImageRegistry(b"layer", ("arm64", "amd64"), config) as registry:
        registry.login = f"{USER}:{PASSWORD}"
        registry.realm = f"http://{registry.address}/token" if uses_token else ""
        digest = (await look_up_tag(INFO, registry.image, LOGIN)).digest
        for name in ("web:1", "web:multi", f"web@{digest}", f"web:moved@{digest}"):
            layout = await look_up_layout(INFO, f"{registry.address}/{name}", LOGIN)
            assert layout == ImageLayout(pg_major="17", pg_data="/data/pg", volume_paths=("/data",))
        assert registry.layers_asked == 0


@pytest.mark.parametrize("document", [b"<html>", b"[]", b"null", b'{"manifests": []}', b'{"config": {"digest": 1}}'])
async def test_an_invalid_manifest_has_no_layout(document):
    with ImageRegistry(b"layer") as registry:
        registry.manifest = document
        with pytest.raises(TemporaryError, match="has not returned the configuration"):
            await look_up_layout(INFO, registry.image, {})


@pytest.mark.filterwarnings("ignore:Unverified HTTPS")
async def test_a_private_registry_needs_the_certificate_and_the_login_of_the_node(tmp_path, monkeypatch):
    command = "openssl req -x509 -newkey rsa:2048 -nodes -keyout key -out certificate -subj /CN=registry -addext"
    subprocess.run([*command.split(), "subjectAltName=IP:127.0.0.1"], cwd=tmp_path, check=True, capture_output=True)
    monkeypatch.setattr(registry_endpoints, "CERTIFICATES_DIR", tmp_path)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    tls = {name: str(tmp_path / name) for name in ("certificate", "key")}
    with closing(DistributionRegistry(tmp_path, is_private=True, tls=tls)) as registry:
        digest, image = registry.push("web:1", "a"), f"{registry.address}/web:1"
        assert (await look_up_tag(INFO, image, LOGIN)).digest == digest
        with pytest.raises(TemporaryError, match="TLS"):
            await look_up_tag({}, image, LOGIN)
        (tmp_path / registry.address).mkdir()
        shutil.copy(tls["certificate"], tmp_path / registry.address / "ca.crt")
        for credentials in ({}, {**LOGIN, "password": "expired"}):
            with pytest.raises(TemporaryError, match="cloudless registry login"):
                await look_up_tag({}, image, credentials)
        auths = {registry.address: {"auth": b64encode(f"{USER}:{PASSWORD}".encode()).decode()}}
        (tmp_path / "config.json").write_text(json.dumps({"auths": auths}))
        assert (await look_up_tag({}, image, read_node_credentials(image))).digest == digest


async def test_a_login_is_exchanged_for_a_token_and_public_images_get_an_anonymous_token():
    with ImageRegistry(b"layer") as registry, ImageRegistry(b"") as public_issuer:
        registry.login, registry.realm = f"{USER}:{PASSWORD}", f"http://{registry.address}/token"
        found = await look_up_tag(INFO, registry.image, LOGIN)
        with pytest.raises(TemporaryError, match="denies access"):
            await look_up_tag(INFO, registry.image, {})
        registry.realm = f"http://{public_issuer.address}/token"
        assert await look_up_tag(INFO, registry.image, {}) == found
        public_issuer.find = lambda path: (b"<html>", "text/html")
        with pytest.raises(TemporaryError, match="invalid response"):
            await look_up_tag(INFO, registry.image, {})


async def test_a_rate_limit_suggests_a_login_only_to_an_anonymous_client():
    with ImageRegistry(b"") as registry:
        registry.is_rate_limited = True
        with pytest.raises(TemporaryError, match=f"rate limit; run `cloudless registry login {registry.address}`"):
            await look_up_tag(INFO, registry.image, {})
        with pytest.raises(TemporaryError, match="rate limit; try again later"):
            await look_up_tag(INFO, registry.image, LOGIN)


@pytest.mark.parametrize("info", [{}, INFO])
async def test_the_login_of_an_https_registry_is_not_sent_to_a_plaintext_token_server(monkeypatch, info):
    send = requests.Session.request

    def challenge_https(session, method, url, **options):
        return challenge if url.startswith("https:") else send(session, method, url, **options)

    with ImageRegistry(b"") as issuer:
        challenge, authorizations = requests.Response(), []
        challenge.status_code, challenge.url = 401, f"https://{issuer.address}/v2/"
        challenge.headers["WWW-Authenticate"] = f'Bearer realm="http://{issuer.address}/token"'
        challenge.raw = io.BytesIO()
        monkeypatch.setattr(requests.Session, "request", challenge_https)
        issuer.admits = lambda path, authorization: authorizations.append(authorization) or True
        with pytest.raises(TemporaryError, match="has not returned the configuration"):
            await look_up_layout(info, issuer.image, LOGIN)
        with pytest.raises(TemporaryError, match="plain HTTP"):
            await look_up_tag(info, issuer.image, LOGIN)
        assert authorizations == []


async def test_the_target_of_a_redirect_gets_an_anonymous_token_instead_of_the_login():
    with ImageRegistry(b"") as alias, ImageRegistry(b"layer") as target, ImageRegistry(b"") as issuer:
        alias.redirect_url, authorizations = f"http://{target.address}", []
        target.login, target.realm = "other:login", f"http://{issuer.address}/token"
        issuer.admits = lambda path, authorization: authorizations.append(authorization) or True
        assert await look_up_tag(INFO, alias.image, LOGIN) == await look_up_tag(INFO, target.image, {})
        assert authorizations == ["", ""]


async def test_an_official_image_is_looked_up_in_the_mirror_first(tmp_path, monkeypatch):
    with closing(DistributionRegistry(tmp_path)) as mirror, ImageRegistry(b"") as hub:
        monkeypatch.setattr(registry_endpoints, "_DOCKER_HUB_URL", f"http://{hub.address}")
        info, digest = {"RegistryConfig": {"Mirrors": [f"http://{mirror.address}/"]}}, mirror.push("library/db:1", "a")
        assert (await look_up_tag(info, "db:1", {})).digest == digest
        with pytest.raises(TemporaryError, match="no longer has this tag"):
            await look_up_tag(info, "index.docker.io/team/db:1", {})
        assert hub.asked == ["/v2/team/db/manifests/1"]


def test_the_proxy_of_the_engine_applies_except_to_excluded_hosts():
    info = {"HttpsProxy": "http://proxy.example.com:3128", "NoProxy": "internal.example.com"}
    assert registry_endpoints._select_proxies(info, "https://example.com/v2/") == {"all": info["HttpsProxy"]}
    for host in ("internal.example.com", "127.0.0.1:5000"):
        assert registry_endpoints._select_proxies(info, f"https://{host}/v2/") == {}
