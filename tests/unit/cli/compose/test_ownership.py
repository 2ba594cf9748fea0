"""Projects with the same name do not change each other, and checkouts of the same project are not blocked."""

import json
import socket

import pytest

from cloudless.client.compose.releases import uploads
from cloudless.client.transport import rpc_catalog
from cloudless.core.compose.project_identity import normalize_remote
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import asked, write

DB = {"image": "postgres:17", "volumes": ["data:/data"]}
FIRST = {"db": DB, "billing": {"image": "billing"}}
SECOND = {"db": DB, "wiki": {"image": "wiki"}}
RECORD = ("shop", "compose.project")


@pytest.fixture
def checkout(tmp_path, monkeypatch, cluster):
    """Change into a new checkout of a project named `shop`, as the user `name`."""

    def enter(name, services, remote="", path="shop"):
        (tmp_path / name / path).mkdir(parents=True, exist_ok=True)
        if remote:
            (tmp_path / name / ".git").mkdir()
            (tmp_path / name / ".git/config").write_text(
                f'[core]\n\tbare = false\n[remote "origin"]\n\turl = {remote}\n'
            )
        monkeypatch.chdir(tmp_path / name / path)
        cluster.user = name
        write(services, volumes={"data": None})

    return enter


@pytest.mark.parametrize(
    "url",
    [
        "git@example.com:acme/shop.git",
        "example.com:/acme/shop",
        "ssh://git@example.com:2222/acme/shop.git",
        "https://ci:s3cr@t/x@Example.com/Acme/shop.git/",
        "https://example.com/acme/shop?token=s3cret",
    ],
)
def test_remotes_are_normalized_and_lose_their_credentials(url):
    assert normalize_remote(url) == "example.com/acme/shop"


@pytest.mark.parametrize("url", ["/srv/git/shop.git", "../shop", "file:///srv/git/shop.git"])
def test_a_local_remote_identifies_no_repository(url):
    assert normalize_remote(url) == ""


@pytest.mark.extended
@pytest.mark.parametrize(
    "command",
    [
        "up -d",
        "plan",
        "down",
        "down -v -y",
        "-p shop down -v",
        "stop",
        "start",
        "restart",
        "pull",
        "run db x",
        "exec db x",
    ],
)
def test_a_different_project_with_the_same_name_changes_nothing(compose, checkout, tmp_path, command):
    checkout("ann", FIRST)
    compose("up", "-d")
    checkout("bob", SECOND)
    message = compose(*command.split(), code=5).stderr
    assert f"deployed by ann from {socket.gethostname()}:{tmp_path}/ann/shop" in message
    assert "--same-project" in message


def test_kept_volumes_reserve_the_name_until_they_are_deleted(compose, checkout, cluster):
    checkout("ann", FIRST)
    compose("up", "-d")
    compose("down")
    checkout("bob", SECOND)
    compose("up", "-d", code=5)
    compose("down", "-v", code=5)
    checkout("ann", FIRST)
    compose("down", "-v", "-y")
    assert cluster.volume_names() == []
    checkout("bob", SECOND)
    compose("up", "-d")
    checkout("ann", FIRST)
    compose("up", "-d", code=5)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("remote", "path", "services", "code"),
    [
        ("https://ci:token@example.com/acme/shop", "shop", SECOND, 0),
        ("git@work-alias:acme/shop.git", "shop", FIRST, 0),
        ("git@example.com:bob/shop.git", "shop", FIRST, 0),
        ("git@example.com:bob/shop.git", "shop", SECOND, 5),
        ("", "shop", FIRST, 0),
        ("", "shop", {**FIRST, "db": {**DB, "image": "postgres:18"}, "new": {"image": "x"}}, 5),
        ("", "shop", SECOND, 5),
        ("", "shop", {"db": {**DB, "image": "mysql"}, "billing": {"image": "other"}}, 5),
        ("git@example.com:acme/wiki.git", "shop", FIRST, 5),
        ("git@example.com:acme/shop.git", "other/shop", FIRST, 5),
    ],
)
def test_another_checkout_is_recognized_by_its_repository_or_its_services(
    compose, checkout, remote, path, services, code
):
    checkout("ann", FIRST, "git@example.com:acme/shop.git")
    compose("up", "-d")
    checkout("bob", services, remote, path)
    assert "deployed by ann from example.com/acme/shop//shop" in compose("up", "-d", code=code).stderr


def test_a_new_directory_without_git_gets_a_warning(compose, checkout):
    checkout("ann", FIRST)
    compose("up", "-d")
    checkout("bob", FIRST)
    for command in ("plan", "down", "up -d"):
        assert "warning: project shop was last deployed by ann" in compose(*command.split()).stderr
    assert "warning: project" not in compose("up", "-d").stderr


def test_a_new_directory_without_git_is_confirmed_before_it_changes_a_service(compose, checkout, terminal):
    checkout("ann", FIRST)
    compose("up", "-d")
    checkout("runner", FIRST)
    compose("up", "-d")
    checkout("bob", {**FIRST, "db": {**DB, "environment": {"POSTGRES_DB": "wiki"}}})
    assert "Project:   shop\nContinue anyway?" in compose("up", "-d", stdin="n\n", code=130).stderr
    compose("up", "-d", stdin="y\n")
    write(FIRST, volumes={"data": None})
    compose("up", "-d")


def test_a_git_worktree_has_the_origin_of_its_repository(compose, checkout, tmp_path):
    checkout("ann", FIRST, "git@example.com:acme/shop.git")
    compose("up", "-d")
    checkout("bob", SECOND)
    (tmp_path / "ann/.git/worktrees/bob").mkdir(parents=True)
    (tmp_path / "ann/.git/worktrees/bob/commondir").write_text("../..\n")
    (tmp_path / "bob/.git").write_text(f"gitdir: {tmp_path}/ann/.git/worktrees/bob\n")
    compose("up", "-d")


@pytest.mark.extended
def test_deployments_without_git_do_not_erase_the_repository(compose, checkout):
    checkout("ann", FIRST, "git@example.com:acme/shop.git")
    compose("up", "-d")
    for number in range(11):
        checkout(f"runner{number}", FIRST)
        compose("up", "-d")
    checkout("bob", FIRST, "git@example.com:acme/wiki.git")
    compose("up", "-d", code=5)


def test_same_project_is_needed_only_once_and_blocks_no_earlier_checkout(compose, checkout):
    checkout("ann", FIRST)
    compose("up", "-d")
    checkout("bob", SECOND)
    compose("up", "-d", "--same-project")
    compose("up", "-d")
    checkout("ann", FIRST)
    compose("up", "-d")


def test_the_origin_is_listed_and_is_no_part_of_a_workload(compose, checkout, cluster, coordinator):
    checkout("ann", FIRST, "https://ann:s3cret@example.com/acme/shop.git")
    compose("up", "-d")
    workloads = dict(cluster.workloads)
    compose("up", "-d")
    assert not asked(coordinator, rpc_catalog.SET_CONFIG)
    assert b"s3cret" not in cluster.configs[RECORD][-1]
    checkout("bob", FIRST, "git@example.com:acme/shop.git")
    compose("plan")
    compose("up", "-d")
    assert cluster.workloads == workloads
    (project,) = json.loads(compose("ls", "-o", "json").stdout)
    assert (project["origin"], project["deployed_by"]) == ("example.com/acme/shop//shop", "bob")


def test_a_project_without_a_record_keeps_working(compose, checkout, cluster):
    checkout("ann", FIRST)
    compose("up", "-d")
    del cluster.configs[RECORD]
    checkout("bob", {"db": DB})
    compose("down", "--remove-orphans")
    compose("down", "-v", "-y")
    assert cluster.volume_names() == []


@pytest.mark.extended
@pytest.mark.parametrize("command", ["up -d", "down -v -y", "-p shop down -v -y"])
@pytest.mark.parametrize(
    ("services", "code"),
    [({"wiki": {"image": "wiki"}}, 5), ({"invoices": {"image": "billing:2"}}, 0), ({}, 0)],
    ids=["other", "renamed", "removed"],
)
def test_a_project_without_a_record_is_recognized_by_its_services(compose, checkout, cluster, command, services, code):
    checkout("ann", {"db": DB, "billing": {"image": "billing:1"}})
    compose("up", "-d")
    del cluster.configs[RECORD]
    checkout("bob", {"db": DB, **services})
    message = compose(*command.split(), code=code).stderr
    difference = (
        "only the local Compose project has service `wiki`, and only the deployed project has service `billing`"
    )
    assert (difference in message) == bool(code)


def test_a_shared_ci_directory_does_not_make_two_repositories_the_same_project(compose, checkout, tmp_path):
    checkout("ci", FIRST, "git@example.com:billing/infra.git")
    compose("up", "-d")
    (tmp_path / "ci/.git/config").write_text('[remote "origin"]\nurl = git@example.com:wiki/infra.git\n')
    write(SECOND, volumes={"data": None})
    compose("up", "-d", code=5)


def test_a_project_that_was_deployed_during_the_build_is_not_replaced(checkout, cluster, coordinator, monkeypatch):
    def deploy_first(*_, **options):
        monkeypatch.setattr(uploads, "build_images", build_images)
        cluster.configs, cluster.workloads = first
        return []

    checkout("ann", FIRST)
    run(coordinator, "compose", "up", "-d")
    first, build_images = (cluster.configs, cluster.workloads), uploads.build_images
    cluster.configs, cluster.workloads = {}, {}
    checkout("bob", SECOND)
    monkeypatch.setattr(uploads, "build_images", deploy_first)
    assert run(coordinator, "compose", "up", "-d").exit_code == 5
    assert sorted(name for _, name in cluster.workloads) == ["billing", "db"]


def test_a_damaged_record_is_reported(compose, checkout, cluster):
    checkout("ann", FIRST)
    cluster.configs[RECORD] = [b"[]"]
    assert "cloudless config delete compose.project -n shop" in compose("up", "-d", code=5).stderr
