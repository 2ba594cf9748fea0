"""Repeating `dns add` or `preview enable` lists the settings that the command omits."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from cloudless.cli.commands.dns import add
from cloudless.cli.commands.preview import enable
from cloudless.cli.interaction import dropped_settings
from cloudless.cli.options.client_options import Options
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.rpc.v1.network_pb2 import ListDnsZonesResponse
from cloudless.rpc.v1.objects_pb2 import PreviewSettings
from cloudless.rpc.v1.preview_pb2 import ListPreviewsResponse

ZONE = {"provider": "cloudflare", "namespaces": ["shop"], "ttl_s": 120, "propagation_s": 30, "private": True}
LIMITS = {"memory_mb": 1024, "disk_mb": 5120, "ttl_s": 604_800}
PREVIEWS = LIMITS | {"enabled": True, "memory_mb": 2048, "volumes": ["db"], "allow_from": ["10.0.0.0/8"]}
DNS_ADD = "Example.com. --provider cloudflare --file secret"


@pytest.fixture
def writes(monkeypatch, tmp_path):
    def call(method, request, **options):
        if method is rpc.GET_STATUS:
            return method.response()
        if method is rpc.LIST_DNS_ZONES:
            return ListDnsZonesResponse(zones=[{"name": "example.com", "settings": ZONE}])
        if method is rpc.LIST_PREVIEWS:
            return ListPreviewsResponse(settings=[PREVIEWS])
        if not getattr(request, "dry_run", False):
            requests.append(request)
        return SimpleNamespace(settings=PreviewSettings(**LIMITS))

    requests = []
    monkeypatch.chdir(tmp_path)
    (tmp_path / "secret").write_text("token")
    monkeypatch.setattr(Options, "client", lambda self: nullcontext(SimpleNamespace(call=call, timeout_s=1)))
    return requests


@pytest.mark.parametrize(
    ("command", "arguments", "dropped"),
    [
        (add, f"{DNS_ADD} --projects blog", "  shop in --projects\n  --ttl 120\n  --private\n"),
        (enable, "shop --domain p.test", "  --volume db\n  --allow-from 10.0.0.0/8\n  --memory 2048Mi\n"),
    ],
)
@pytest.mark.parametrize(("answer", "flag", "count"), [("", "", 1), ("n", "", 0), ("y", "", 1), ("n", "--yes", 1)])
def test_omitted_settings_are_listed_first(writes, monkeypatch, command, arguments, dropped, answer, flag, count):
    monkeypatch.setattr(dropped_settings, "is_interactive", lambda: bool(answer))
    result = CliRunner().invoke(command, f"{arguments} {flag}", input=answer, catch_exceptions=False)
    assert f"repeat it with:\n{dropped}" in result.output
    assert (len(writes), result.exit_code) == (count, 1 - count)


def test_added_and_replaced_values_are_not_listed(writes):
    result = CliRunner().invoke(add, f"{DNS_ADD} --projects blog,shop --ttl 90 --private")
    assert (len(writes), "drops" in result.output) == (1, False)
