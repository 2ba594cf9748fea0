"""`registry …`: a login is asked for unseen, tried at the registry, and set for all namespaces or one."""

import pytest

from cloudless.client.operations.registry_check import check_login, is_trusted_token_server
from cloudless.client.transport import rpc_catalog
from cloudless.errors import Denied
from cloudless.rpc.v1 import secret_pb2 as pb
from tests.processes.image_registry import ImageRegistry
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.scripted_coordinator import FakeCoordinator


@pytest.fixture
def coordinator():
    made = FakeCoordinator()
    yield made
    made.stop()


@pytest.fixture
def asked(coordinator):
    found = []

    def answer(request):
        found.append(request)
        return pb.SetRegistryLoginResponse(registry=request.registry)

    coordinator.answer(rpc_catalog.SET_REGISTRY_LOGIN, answer)
    return found


@pytest.fixture
def registry():
    with ImageRegistry(b"") as made:
        made.login = "ci:tiger"
        yield made


def test_a_registry_says_whether_it_takes_a_login(registry):
    assert check_login(registry.address, "ci", "tiger") == ""
    with pytest.raises(Denied, match=f"registry {registry.address} rejected the user name and password"):
        check_login(registry.address, "ci", "lion")
    registry.login = ""
    assert check_login(registry.address, "ci", "any") == ""


def test_a_registry_with_a_server_for_tokens_is_asked_with_a_token(registry):
    registry.realm = f"http://{registry.address}/token"
    assert check_login(registry.address, "ci", "tiger") == ""
    assert registry.asked == ["/v2/", "/token?account=ci&client_id=cloudless&service=images", "/v2/"]
    with pytest.raises(Denied):
        check_login(registry.address, "ci", "lion")


def test_a_token_that_the_registry_does_not_take_proves_no_login(registry):
    with ImageRegistry(b"") as giver:
        registry.login, registry.realm = "ci:tiger", f"http://{giver.address}/token"
        assert check_login(registry.address, "ci", "any") == ""
        registry.admits = lambda path, authorization: False
        with pytest.raises(Denied):
            check_login(registry.address, "ci", "any")


def test_a_password_without_tls_goes_past_proxies(registry, monkeypatch):
    with ImageRegistry(b"") as proxy:
        monkeypatch.setenv("http_proxy", f"http://{proxy.address}")
        monkeypatch.delenv("no_proxy", raising=False)
        assert check_login(registry.address, "ci", "tiger") == ""
        assert proxy.asked == []


@pytest.mark.parametrize(
    ("registry_host", "realm", "trusted"),
    [
        ("registry-1.docker.io", "https://auth.docker.io/token", True),
        ("registry.gitlab.com", "https://gitlab.com/jwt/auth", True),
        ("ghcr.io", "https://ghcr.io/token", True),
        ("quay.io:443", "https://auth.quay.io/token", True),
        ("ghcr.io", "http://ghcr.io/token", False),
        ("ghcr.io", "https://elsewhere.io/token", False),
        ("ghcr.io", "https://notghcr.io/token", False),
        ("ghcr.io", "https://ghcr.io@elsewhere.io/token", False),
        ("ghcr.io", "http://127.0.0.1:8080/admin", False),
        ("ghcr.io", "https://localhost/admin", False),
        ("192.0.2.1", "https://198.0.2.1/token", False),
        ("127.0.0.1:5000", "http://127.0.0.1:5001/token", True),
        ("127.0.0.1:5000", "https://elsewhere.io/token", False),
        ("ghcr.io", "", False),
    ],
)
def test_a_registry_cannot_have_a_password_sent_anywhere(registry_host, realm, trusted):
    assert is_trusted_token_server(realm, f"https://{registry_host}/v2/") is trusted


def test_a_registry_that_names_a_strange_server_is_not_checked_and_gets_no_password(registry):
    registry.realm = f"http://strange@{registry.address}/token"
    fault = check_login(registry.address, "ci", "tiger")
    assert fault == (
        f"the registry delegates authentication to an untrusted token server ({registry.realm}), "
        "so the password was not sent"
    )
    assert registry.asked == ["/v2/"]


def test_only_what_the_registry_takes_is_set(coordinator, asked, registry):
    words = "registry", "login", f"http://{registry.address}/v2/", "-u", "ci", "--password-stdin"
    assert run(coordinator, *words, stdin="lion\n").exit_code == 6
    assert not asked
    done = run(coordinator, *words, stdin="tiger\n")
    assert done.stdout == f"registry/{registry.address} logged in for all namespaces\n"
    run(coordinator, *words, "--no-check", "-n", "team", stdin="lion")
    assert [(one.registry, one.namespace, one.username, one.password) for one in asked] == [
        (registry.address, "", "ci", "tiger"), (registry.address, "team", "ci", "lion"),
    ]  # fmt: skip


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_a_password_is_read_as_editors_save_it(coordinator, asked, tmp_path, encoding):
    file = tmp_path / "password"
    file.write_bytes("tiger\r\n".encode(encoding))
    run(coordinator, "registry", "login", "ghcr.io", "-u", "ci", "--no-check", "-f", str(file))
    assert [one.password for one in asked] == ["tiger"]


def test_a_password_file_in_another_encoding_is_named(coordinator, asked, tmp_path):
    file = tmp_path / "password"
    file.write_text("tiger", encoding="utf-16")
    result = run(coordinator, "registry", "login", "ghcr.io", "-u", "ci", "--no-check", "-f", str(file))
    assert (result.exit_code, asked) == (2, [])
    assert f"{file} is not UTF-8 text (line 1, byte 0); save it as UTF-8" in result.stderr


def test_a_registry_that_cannot_be_reached_from_here_keeps_nobody_from_logging_in(coordinator, asked, registry):
    registry.__exit__()
    done = run(coordinator, "registry", "login", registry.address, "-u", "ci", "-f", "-", stdin="tiger")
    assert done.exit_code == 0
    assert f"could not verify the credentials with {registry.address}: the registry is not reachable" in done.stderr
    assert len(asked) == 1


def test_a_password_is_not_taken_for_the_user_name(coordinator, asked):
    done = run(coordinator, "registry", "login", "ghcr.io", "--password-stdin", stdin="tiger\n")
    assert (done.exit_code, asked) == (2, [])
    assert "pass it with --username" in done.stderr


def test_a_helper_needs_neither_user_name_nor_password(coordinator, asked):
    assert run(coordinator, "registry", "login", "ghcr.io", "--helper", "ecr-login").exit_code == 0
    assert [(one.helper, one.username, one.password) for one in asked] == [("ecr-login", "", "")]
    assert run(coordinator, "registry", "login", "ghcr.io", "--helper", "ecr-login", "-u", "ci").exit_code == 2


def test_logins_are_listed_and_deleted(coordinator):
    found = [
        pb.RegistryLoginInfo(registry="ghcr.io", username="ci"),
        pb.RegistryLoginInfo(registry="x.io", helper="ecr"),
    ]
    coordinator.answer(rpc_catalog.LIST_REGISTRY_LOGINS, pb.ListRegistryLoginsResponse(logins=found))
    coordinator.answer(rpc_catalog.DELETE_REGISTRY_LOGIN, pb.DeleteRegistryLoginResponse())
    lines = [line.split()[:3] for line in run(coordinator, "registry", "list").stdout.splitlines()[1:]]
    assert lines == [["ghcr.io", "(all)", "ci"], ["x.io", "(all)", "docker-credential-ecr"]]
    assert run(coordinator, "registry", "logout", "https://ghcr.io/team").stdout == "registry/ghcr.io logged out\n"
