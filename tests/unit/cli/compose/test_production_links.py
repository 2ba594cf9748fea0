"""`up` warns if the home page of a preview leads to production."""

from types import SimpleNamespace

import pytest

from cloudless.client.compose.project_options import ProjectOptions
from cloudless.client.compose.releases import production_links
from cloudless.client.transport import rpc_catalog
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts
from cloudless.core.compose.plan.conversion import convert
from cloudless.core.model import PreviewRecord
from cloudless.errors import Denied
from tests.unit.cli.compose.projects import write

PREVIEW = PreviewRecord(namespace="shop--pr-1", project="shop", name="pr-1", host="pr-1.shop.test")
PAGE = "HTTP/1.0 200 OK\r\nContent-Type: text/html\r\n\r\n"
REDIRECT = "HTTP/1.0 302 Found\r\nLocation: {}\r\n\r\n"


@pytest.mark.parametrize(
    ("responses", "host"),
    [
        ([PAGE + '<form action="https://shop.test/login">'], "shop.test"),
        ([PAGE + "<a href><a href=http://[><A HREF=//WWW.shop.test:8443>"], "www.shop.test"),
        ([PAGE + '<meta http-equiv=Refresh content="0; URL=https://shop.test">'], "shop.test"),
        ([REDIRECT.format("/login"), REDIRECT.format("https://shop.test/")], "shop.test"),
        ([PAGE + "<a href=https://pr-1.shop.test><a href=//myshop.test><a href=mailto:me@shop.test>"], ""),
        ([PAGE + "<link rel=canonical href=https://shop.test><img src=https://shop.test/logo>"], ""),
        ([""], ""),
    ],
)
def test_links_forms_and_redirects_to_production_are_reported(coordinator, monkeypatch, responses, host):
    def respond(client, connection, remote):
        with connection:
            assert b"Host: pr-1.shop.test" in connection.recv(4096)
            connection.sendall(next(remaining).encode())

    remaining, warnings = iter(responses), []
    monkeypatch.setattr(production_links, "forward_connection", respond)
    monkeypatch.setattr(production_links, "warn", warnings.append)
    coordinator.answer(rpc_catalog.LIST_WORKLOADS, Denied("the credential is limited to previews"))
    write({"web": {"image": "x", "x-cloudless": {"ingress": [{"hosts": ["shop.test", "*.shop.test"], "port": 80}]}}})
    project = ProjectOptions().load()
    conversion = convert(project, DeploymentFacts(preview=PREVIEW))
    with Client([coordinator.address]) as client:
        prepared = SimpleNamespace(project=project, conversion=conversion, namespace=PREVIEW.namespace)
        production_links.warn_about_production_links(client, prepared, PREVIEW)
    assert [f"to production ({host})" in warning for warning in warnings] == ([True] if host else [])
