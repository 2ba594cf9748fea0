"""Secrets and configuration files are not replaced by accident."""

import pytest

from cloudless.client.transport import rpc_catalog
from cloudless.errors import Denied
from tests.unit.cli.compose.projects import write

KEY = ("shop", "pw")


def write_project(folder, kind, value):
    (folder / "pw").write_text(value)
    write({"web": {"image": "x", kind: ["pw"]}}, **{kind: {"pw": {"file": "pw"}}})


def add_foreign_user(cluster, kind):
    getattr(cluster, kind)[KEY] = [b"production"]
    spec = {"secrets": [{"name": "pw"}]} if kind == "secrets" else {"files": [{"config": "pw"}]}
    cluster.workloads["shop", "postgres"] = {"metadata": {"namespace": "shop", "name": "postgres"}, "spec": spec}


@pytest.mark.parametrize("kind", ["secrets", "configs"])
def test_a_value_that_a_foreign_workload_uses_is_not_replaced(compose, cluster, folder, kind):
    add_foreign_user(cluster, kind)
    write_project(folder, kind, "dev")
    for command in (("up", "-d", "--yes"), ("plan",), ("run", "web", "true")):
        assert "services outside this project use it: postgres" in compose(*command, code=5).stderr
    write_project(folder, kind, "production")
    compose("up", "-d")
    assert getattr(cluster, kind)[KEY] == [b"production"]


def test_a_secret_that_cannot_be_compared_is_kept_if_a_foreign_workload_uses_it(compose, cluster, coordinator, folder):
    coordinator.answer(rpc_catalog.COMPARE_SECRET, Denied("not allowed"))
    add_foreign_user(cluster, "secrets")
    write_project(folder, "secrets", "dev")
    assert "skipped updating secret pw" in compose("up", "-d").stderr
    assert cluster.secrets[KEY] == [b"production"]


@pytest.mark.parametrize("kind", ["secrets", "configs"])
def test_a_replacement_names_the_new_version(compose, cluster, folder, kind):
    write_project(folder, kind, "first")
    assert f"{kind[:-1]} pw stored" in compose("up", "-d").stderr
    assert "pw" not in compose("up", "-d").stderr
    write_project(folder, kind, "second")
    assert f"{kind[:-1]} pw replaced (version 2)" in compose("up", "-d", "--update-secrets").stderr


def test_a_user_at_a_terminal_confirms_the_replacement_of_a_secret(compose, cluster, folder, terminal):
    write_project(folder, "secrets", "production")
    compose("up", "-d")
    compose("up", "-d")
    write_project(folder, "secrets", "dev")
    assert "Project:   shop\nContinue anyway?" in compose("up", "-d", stdin="n\n", code=130).stderr
    compose("up", "-d", stdin="y\n")
    assert cluster.secrets[KEY] == [b"production", b"dev"]


def test_a_config_cannot_overwrite_the_project_record(compose, cluster):
    write({"web": {"image": "x", "configs": ["compose.project"]}}, configs={"compose.project": {"content": "x"}})
    assert "reserved because cloudless stores the project's metadata" in compose("up", "-d", code=2).stderr


def test_a_script_replaces_a_secret_only_with_consent(compose, cluster, folder):
    write_project(folder, "secrets", "rotated")
    compose("up", "-d")
    compose("up", "-d")
    write_project(folder, "secrets", "stale")
    stderr = compose("up", "-d", "--yes", code=5).stderr
    assert "`external: true`" in stderr
    assert "add --update-secrets" in stderr
    compose("up", "-d", "--update-secrets")
    assert cluster.secrets[KEY] == [b"rotated", b"stale"]


def test_keep_secrets_stores_only_new_secrets(compose, cluster, folder):
    for value in ("production", "dev"):
        write_project(folder, "secrets", value)
        compose("up", "-d", "--keep-secrets", "--yes")
    assert cluster.secrets[KEY] == [b"production"]
