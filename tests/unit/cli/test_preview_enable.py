"""`preview enable` creates the login, and keeps the settings that a repeated command omits."""

from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from cloudless.cli.commands.preview import enable
from cloudless.cli.options.client_options import Options
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.errors import Conflict
from cloudless.rpc.v1.objects_pb2 import PreviewSettings
from cloudless.rpc.v1.preview_pb2 import ListPreviewsResponse

MINIMAL = {"project": "shop", "enabled": True, "domain": "p.test"}
STORED = MINIMAL | {"volumes": ["db"], "secrets": ["key"], "allow_from": ["10.0.0.0/8"], "allow_outbound": True}
STORED |= {"memory_mb": 2048, "disk_mb": 100, "ttl_s": 60}


class Cluster:
    timeout_s = 1

    def __init__(self):
        self.settings, self.secrets = PreviewSettings(**STORED), {}

    def call(self, method, request, **options):
        if method is rpc.LIST_PREVIEWS:
            return ListPreviewsResponse(settings=[self.settings])
        if method is rpc.SET_SECRET:
            self.secrets[request.name] = request.value.decode()
        if method is not rpc.SET_PREVIEW_SETTINGS:
            return method.response()
        if not request.dry_run:
            self.settings = request.settings
        return SimpleNamespace(settings=request.settings)


@pytest.fixture
def cluster(monkeypatch):
    cluster = Cluster()
    monkeypatch.setattr(Options, "client", lambda self: nullcontext(cluster))
    return cluster


def run(arguments):
    return CliRunner().invoke(enable, f"shop {arguments}", catch_exceptions=False)


@pytest.mark.parametrize(
    ("arguments", "changes"),
    [
        ("--domain p.test", {}),
        ("--memory 512Mi", {"memory_mb": 512}),
        ("--allow-from 192.0.2.0/24", {"allow_from": ["192.0.2.0/24"]}),
        ("--clear allow-from --clear allow-outbound", {"allow_from": [], "allow_outbound": False}),
        ("--clear volume --clear secret", {"volumes": [], "secrets": []}),
        ("--clear memory --clear disk --clear ttl", {"memory_mb": 0, "disk_mb": 0, "ttl_s": 0}),
    ],
)
def test_only_the_named_settings_change(cluster, arguments, changes):
    assert run(arguments).exit_code == 0
    assert cluster.settings == PreviewSettings(**STORED | changes)


def test_previews_without_data_get_a_login_and_no_setting_from_before_they_were_disabled(cluster):
    cluster.settings.enabled = False
    assert run("").exit_code == 2
    printed = run("--domain p.test").stdout
    assert cluster.settings == PreviewSettings(**MINIMAL)
    assert f"sign in with {cluster.secrets['preview-login']} " in printed


@pytest.mark.parametrize(("flags", "option"), [("", "--yes"), ("--yes", "--allow-outbound")])
def test_yes_does_not_give_new_data_the_stored_internet_access(cluster, flags, option):
    with pytest.raises(Conflict) as error:
        run(f"--secret payments {flags}")
    assert error.value.hint.endswith(f"add {option}")
    assert cluster.settings.secrets == ["key"]
    run("--secret payments --yes --allow-outbound")
    assert cluster.settings.secrets == ["payments"]


def test_a_setting_cannot_be_both_set_and_cleared(cluster):
    assert run("--ttl 1h --clear ttl").exit_code == 2
