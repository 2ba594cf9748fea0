"""An ordinary mistake stops `up` before any change, and an ordinary release raises no question."""

import shutil
import subprocess
from pathlib import Path

import pytest

from cloudless.client.compose import project_resources
from cloudless.client.compose.identity import git_checkout
from cloudless.client.operations.artifacts.artifact_push import PushedArtifact
from cloudless.client.transport import rpc_catalog
from cloudless.core.model import ArtifactKind
from cloudless.errors import Conflict, NotFound
from cloudless.rpc.v1.objects_pb2 import ReleaseSummary
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import LEVEL, write

GIT = shutil.which("git")
CLUSTER_ID = "0123456789012e45"
ROUTER = "traefik.http.routers.web"
DATABASE = {"db": {"image": "x", "environment": {"POSTGRES_PASSWORD": "${PW}"}}}


@pytest.fixture(autouse=True)
def releases(cluster, coordinator):
    """Make the coordinator record a release for each apply. The list has the newest release first."""
    recorded = []

    def apply(request):
        if request.HasField("if_newest_release") and request.if_newest_release < len(recorded):
            raise Conflict("a later release exists")
        if not request.dry_run:
            recorded.insert(0, ReleaseSummary(number=len(recorded) + 1, source=request.source))
        return cluster._apply(request)

    status = rpc_catalog.GET_STATUS.response(feature_level=LEVEL, header={"cluster_id": CLUSTER_ID})
    coordinator.answer(rpc_catalog.GET_STATUS, status)
    coordinator.answer(rpc_catalog.APPLY_WORKLOAD, apply)
    coordinator.answer(rpc_catalog.LIST_RELEASES, lambda _: rpc_catalog.LIST_RELEASES.response(releases=recorded))
    return recorded


@pytest.fixture
def up(compose):
    def run(env, *options, **expectations):
        Path(".env").write_text(env)
        return compose("up", "-d", *options, **expectations).stderr

    return run


@pytest.fixture
def git(folder, monkeypatch):
    if GIT is None:
        pytest.skip("git is not installed")
    (folder.parent / "bin/git").symlink_to(GIT)
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", "/dev/null")

    def run(*arguments):
        identity = ("-c", "user.name=test", "-c", "user.email=test@example.com")
        return subprocess.check_output([GIT, *identity, *arguments], text=True).strip()

    run("init", "-q")
    write({"web": {"image": "x"}})
    run("add", ".")
    run("commit", "-qm", "first")
    return run


@pytest.mark.parametrize("command", [["up", "-d"], ["plan"], ["down"], ["down", "-v"]])
def test_the_first_line_names_the_cluster_the_project_and_all_files(compose, command):
    write({"web": {"image": "x", "env_file": "web.env"}})
    for name, text in {".env": "", "web.env": "A=1", "compose.override.yaml": "services: {}"}.items():
        Path(name).write_text(text)
    first = compose(*command).stderr.splitlines()[0]
    assert first.endswith(f"(ID {CLUSTER_ID}), project shop, files: compose.yaml, compose.override.yaml, .env, web.env")


@pytest.mark.parametrize("command", ["up -d -y", "plan", "down -y", "down -p shop", "ps", "history", "up --preview a"])
@pytest.mark.parametrize(
    ("settings", "env"), [({"cluster": "other"}, ""), ({"cluster": CLUSTER_ID}, "CLOUDLESS_CLUSTER_ID=other")]
)
def test_a_bound_project_is_refused_elsewhere(compose, command, settings, env):
    write({"web": {"image": "x"}}, **{"x-cloudless": settings})
    Path(".env").write_text(env)
    assert f"to cluster ID other, but this is cluster {CLUSTER_ID}" in compose(*command.split(), code=5).stderr


def test_a_cluster_id_may_look_like_a_number_but_must_not_be_empty(up):
    text = "services: {web: {image: x}}\nx-cloudless:\n  cluster: "
    Path("compose.yaml").write_text(text + CLUSTER_ID)
    up("")
    Path("compose.yaml").write_text(text + "${ID}")
    assert "the cluster ID in compose.yaml:3 is empty" in up("", code=5)


@pytest.mark.extended
@pytest.mark.parametrize("is_recorded", [True, False], ids=["current-client", "older-client"])
@pytest.mark.parametrize("env", ["", "KEY="])
@pytest.mark.parametrize(
    "settings",
    [
        {"environment": {"A": "${KEY}"}},
        {"environment": ["A=https://${KEY:-}@api"]},
        {"environment": ["KEY"]},
        {"environment": {"A": "$DERIVED"}},
        {"command": "serve --key=$KEY"},
    ],
)
def test_a_missing_variable_does_not_erase_a_value(up, releases, settings, env, is_recorded):
    write({"web": {"image": "x", **settings}})
    derived = "\nDERIVED=key-${KEY}"
    up("KEY=hunter2" + derived)
    if not is_recorded:
        releases[0].ClearField("source")
    stderr = up(env + derived, code=5)
    assert "variable KEY is unset or empty" in stderr
    assert "hunter2" not in stderr
    up(env + derived, "--accept", "empty-value")
    up(env + derived)


def test_a_variable_of_an_unselected_service_stays_protected(up):
    write({"web": {"image": "x", "working_dir": "${DIRECTORY}"}, "cache": {"image": "x"}})
    up("DIRECTORY=/app")
    up("", "cache")
    assert "in web.working_dir" in up("", code=5)


def test_a_missing_optional_env_file_does_not_erase_its_variables(up):
    write({"web": {"image": "x", "env_file": [{"path": "web.env", "required": False}]}})
    Path("web.env").write_text("KEY=1")
    up("")
    Path("web.env").unlink()
    assert "service web would lose KEY" in up("", code=5)


def test_inputs_that_were_always_missing_raise_nothing(up):
    optional = [{"path": "local.env", "required": False}]
    for environment in ({"FLAGS": "-a -b ${MORE}", "OLD": "1"}, {"FLAGS": "-a ${MORE}", "NEW": "${NEW}"}):
        write({"web": {"image": "x", "env_file": optional, "environment": environment}})
        assert "would" not in up("")


@pytest.mark.extended
@pytest.mark.parametrize(
    ("variable", "code"),
    [
        ("POSTGRES_PASSWORD=$PW", 5),
        ("PGPASSWORD=$PW", 5),
        ("WORDPRESS_DB_PASSWORD=$PW", 5),
        ("GITEA__database__PASSWD=$PW", 5),
        ("RABBITMQ_DEFAULT_PASS=$PW", 5),
        ("URL=postgresql+asyncpg://app:$PW@db/shop", 5),
        ("URL=postgres://app:same@$PW/shop", 0),
        ("POSTGRES_PASSWORD_FILE=/$PW", 0),
        ("URL=mysql2://app:a/$PW@db/shop", 5),
        ("DB_CACHE_BYPASS=$PW", 0),
        ("MYSQL_RANDOM_ROOT_PASSWORD=$PW", 0),
        ("SMTP_PASSWORD=$PW", 0),
    ],
)
def test_only_a_database_password_needs_a_confirmation(up, variable, code):
    write({"web": {"image": "x", "environment": [variable]}})
    up("PW=hunter1")
    assert "hunter" not in up("PW=hunter2", code=code)


def test_plan_shows_a_risk_and_only_its_own_kind_accepts_it(up, compose):
    write(DATABASE)
    up("PW=1")
    assert "add --accept password" in up("PW=2", "--accept=empty-value", "--update-secrets", "--yes", code=5)
    assert "POSTGRES_PASSWORD of service db would be changed" in compose("plan").stderr
    up("PW=2", "--accept=password")


def test_a_terminal_is_asked_about_a_risk_despite_yes(up, terminal):
    write(DATABASE)
    up("PW=1")
    assert "Continue anyway?" in up("PW=2", "--yes", stdin="n\n", code=130)


def test_only_the_file_that_turns_the_confirmation_off_continues_with_a_warning(up):
    write(DATABASE, **{"x-cloudless": {"confirmRisks": False}})
    up("PW=1")
    assert "warning: the database password" in up("PW=2")
    write(DATABASE)
    up("PW=3", code=5)


def test_a_secret_is_not_replaced_although_the_confirmation_is_off(up):
    settings = {"x-cloudless": {"confirmRisks": False}, "secrets": {"token": {"environment": "PW"}}}
    write({"web": {"image": "x", "secrets": ["token"]}}, **settings)
    up("PW=1")
    assert "add --update-secrets" in up("PW=2", code=5)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("settings", "env", "name"),
    [
        ({"environment": {"SECRET_KEY": "${SECRET_KEY}"}}, "", "SECRET_KEY"),
        ({"environment": {"STRIPE_KEY": "$STRIPE_KEY"}}, "STRIPE_KEY=", "STRIPE_KEY"),
        ({"environment": {"POSTGRES_PASSWORD": "${PW}"}}, "", "PW"),
        ({"environment": {"URL": "${URL}"}}, "URL=postgres://app:${DB_PASS}@db", "DB_PASS"),
        ({"environment": ["A=${DB_PASSWORD_ROOT}"]}, "", "DB_PASSWORD_ROOT"),
        ({"ports": ["${BIND_IP}:8000:80"]}, "", "BIND_IP"),
        ({"expose": [80], "labels": [f"{ROUTER}.rule=Host(`a.test`)", ROUTER + ".middlewares=${LOGIN}"]}, "", "LOGIN"),
        ({"command": "redis-server --requirepass ${REDIS_PASSWORD}"}, "", "REDIS_PASSWORD"),
    ],
)
def test_an_unset_secret_is_confirmed_once_even_in_the_first_deployment(up, settings, env, name):
    write({"web": {"image": "x", **settings}})
    stderr = up(env, code=5)
    assert f"variable {name} is unset or empty" in stderr
    assert f"`${{{name}:-}}`" in stderr
    up(env, "--accept=empty-value")
    up(env)


def test_optional_secrets_and_other_variables_stay_empty(up, cluster):
    names = "COOKIE_DOMAIN", "PASSWORD_MIN_LENGTH", "TOKEN_URL", "CACHE_BYPASS", "SSH_PUBLIC_KEY", "MONKEY"
    entries = [*(f"{name}=${{{name}}}" for name in names), "SMTP_PASSWORD=${SMTP_PASSWORD:-}", "API_TOKEN"]
    write({"web": {"image": "x", "environment": entries}})
    up("")
    assert cluster.workloads["shop", "web"]["spec"]["env"] == dict.fromkeys((*names, "SMTP_PASSWORD"), "")


def test_an_erased_secret_is_reported_once(up):
    write({"web": {"image": "x", "command": "serve ${API_KEY}"}})
    up("API_KEY=1")
    assert up("", code=5).count("variable API_KEY is unset or empty") == 1


@pytest.fixture
def enter_new_directory(up, git, folder, monkeypatch):
    """Deploy from a repository without a remote, and return a function that changes the project elsewhere."""

    def enter(*, is_clone):
        other = folder.parent / "other/shop"
        other.mkdir(parents=True)
        git(*(("clone", "-q", ".") if is_clone else ("init", "-q")), str(other))
        monkeypatch.chdir(other)
        write({"web": {"image": "x", "command": "new"}})
        git("add", ".")
        git("commit", "-qm", "other")

    up("")
    return enter


@pytest.mark.parametrize(("is_clone", "code"), [(True, 0), (False, 5)])
def test_only_a_checkout_with_the_same_history_may_update_the_project(up, enter_new_directory, is_clone, code):
    enter_new_directory(is_clone=is_clone)
    assert ("never from this directory" in up("", "-p", "shop", code=code)) == bool(code)


@pytest.mark.parametrize(("namespaces", "code"), [(["shop"], 0), ([], 5)])
def test_a_bound_ci_credential_identifies_the_project(up, coordinator, enter_new_directory, namespaces, code):
    enter_new_directory(is_clone=False)
    caller = rpc_catalog.WHO_AM_I.response(name="shop-ci", namespaces=namespaces, credential_expires_at_ms=2**42)
    coordinator.answer(rpc_catalog.WHO_AM_I, caller)
    up("", "-p", "shop", code=code)


def test_a_terminal_asks_one_question_in_any_project(up, terminal):
    web = {"image": "x", "environment": ["KEY"], "secrets": ["token"]}
    write({**DATABASE, "web": web}, secrets={"token": {"environment": "PW"}})
    up("PW=1\nKEY=1")
    up("PW=2", stdin="n\n", code=130)
    stderr = up("PW=2", stdin="y\n")
    assert stderr.count("[y/N]") == 1
    assert all(cause in stderr for cause in ("variable KEY", "POSTGRES_PASSWORD", "secret token differs"))


@pytest.mark.parametrize(("option", "value"), [("--keep-secrets", b"1"), ("--update-secrets", b"2")])
def test_a_secret_is_kept_until_the_user_chooses(up, cluster, option, value):
    write({"web": {"image": "x", "secrets": ["token"]}}, secrets={"token": {"environment": "PW"}})
    up("PW=1")
    assert option in up("PW=2", code=5)
    up("PW=2", option)
    assert cluster.secrets["shop", "token"][-1] == value


def test_an_ignored_override_file_is_confirmed_once(up, git):
    Path("compose.override.yaml").write_text("services: {web: {environment: [DEBUG=1]}}")
    up("")
    Path(".gitignore").write_text("*.override.yaml")
    up("", "-f", "compose.yaml")
    assert "to leave it out, add `-f compose.yaml`" in up("", code=5)
    up("", "--accept=override-file")
    up("")


@pytest.mark.extended
@pytest.mark.parametrize("is_fetched", [True, False])
def test_an_older_commit_needs_a_confirmation(up, compose, git, releases, monkeypatch, is_fetched):
    monkeypatch.setattr(git_checkout, "ANCESTORS_MAX", 0 if is_fetched else 1)
    git("commit", "--allow-empty", "-qm", "second")
    up("")
    assert git("rev-parse", "--short=9", "HEAD") in compose("history").stdout
    if not is_fetched:
        releases[0].source.commit = "a" * 40
    git("checkout", "-q", "HEAD~")
    assert "--accept older-commit" in up("", code=5)
    up("", "--accept=older-commit")
    up("")


@pytest.mark.parametrize("commit", ["", "a" * 40, "--help"])
def test_unknown_ancestry_raises_nothing(up, git, releases, commit):
    releases.append(ReleaseSummary(number=1, source={"commit": commit}))
    assert "older" not in up("")


@pytest.mark.parametrize("step", ["up.store_new_values", "up.create_bound_directories"])
def test_a_release_that_is_submitted_meanwhile_is_not_replaced(coordinator, releases, monkeypatch, step):
    write({"web": {"image": "x"}})
    monkeypatch.setattr(
        f"cloudless.client.compose.{step}", lambda *_: releases.append(ReleaseSummary(number=1, created_by="ci"))
    )
    done = run(coordinator, "compose", "up", "-d")
    assert "release 1 (by ci) was submitted while this command was running" in done.stderr
    assert (done.exit_code, len(releases)) == (5, 1)


def test_no_orphan_is_removed_after_a_concurrent_release(up, releases, monkeypatch):
    write({"web": {"image": "x"}, "old": {"image": "x"}})
    up("")
    write({"web": {"image": "x"}})
    concurrent = ReleaseSummary(number=2, created_by="ci")
    monkeypatch.setattr(
        "cloudless.client.compose.up.create_bound_directories", lambda *_: releases.insert(0, concurrent)
    )
    assert "release 2 (by ci) was submitted while this command was running" in up("", "--remove-orphans", code=5)


def test_a_release_that_is_submitted_during_a_question_is_reviewed(
    compose, coordinator, releases, terminal, monkeypatch
):
    def submit_release(*_):
        releases.insert(0, ReleaseSummary(number=len(releases) + 1, changes=[{"service": "web"}]))

    def answer(client, confirmation):
        if confirmation.problem.startswith("release 3"):
            raise Conflict("declined")
        submit_release()

    write({"web": {"image": "x", "secrets": ["key"]}}, secrets={"key": {"file": "key"}})
    Path("key").write_text("value")
    compose("up", "-d")
    monkeypatch.setattr("cloudless.client.compose.run.store_new_values", submit_release)
    monkeypatch.setattr("cloudless.cli.compose.prompts.confirm", answer)
    monkeypatch.setattr("cloudless.client.compose.run.store_values", lambda *_: pytest.fail("the secret was stored"))
    assert "declined" in run(coordinator, "compose", "run", "web", "true").stderr


@pytest.mark.parametrize("selection", [[], ["-p", "shop"]])
def test_down_keeps_the_volumes_of_another_project_with_the_same_name(up, compose, cluster, monkeypatch, selection):
    services = {"db": {"image": "x", "volumes": ["data:/data"]}}
    write(services, volumes={"data": None})
    up("")
    Path("../other/shop").mkdir(parents=True)
    monkeypatch.chdir("../other/shop")
    write(services, volumes={"data": None})
    assert "its volume data would be deleted" in compose("down", "-v", "--yes", *selection, code=5).stderr
    assert "add --yes" in compose("down", "-v", "--accept=other-project", *selection, code=5).stderr
    compose("down", "-v", "--yes", "--accept=other-project", *selection)
    assert cluster.volume_names() == []


@pytest.mark.parametrize(("env", "code"), [("A=1", 5), ("DB_PASSWORD_FILE=/key", 0), ("PGPASSWORD=hunter2", 0)])
def test_a_password_may_move_but_not_disappear(up, env, code):
    write({"web": {"image": "x", "env_file": ".env"}})
    up("A=1\nDB_PASSWORD=hunter2")
    assert ("--accept password" in up(env, code=code)) == bool(code)


@pytest.mark.parametrize("option", ["-p", "-n"])
def test_a_binding_applies_although_a_required_variable_is_missing(compose, option):
    write({"web": {"image": "${IMAGE:?}"}}, **{"x-cloudless": {"cluster": "other"}})
    assert "cluster ID other" in compose("down", "-v", option, "shop", code=5).stderr


def test_a_release_records_neither_part_of_a_password_nor_an_optional_label(up, releases):
    write(
        {
            "web": {
                "image": "x",
                "environment": ["A=pa$sword", "SMTP_PASSWORD=pa$SWORD", "B=$B", "URL=db://app:pa-$WORD@db"],
                "command": ["run", "--password", "pa$ORD"],
                "labels": ["commit=${SHA:-}"],
            }
        }
    )
    up("")
    assert releases[0].source.empty_inputs == ["B"]


@pytest.mark.parametrize(("service", "code"), [("web", 5), ("other", 0)])
def test_a_selected_service_is_compared_only_with_its_own_releases(up, git, releases, service, code):
    source = {"commit": "a" * 40, "ancestors": [git("rev-parse", "--short=12", "HEAD")]}
    releases.append(ReleaseSummary(number=1, source=source, changes=[{"service": service}]))
    assert ("older-commit" in up("", "web", code=code)) == bool(code)


def test_an_upload_that_has_expired_is_pushed_again(up, cluster, coordinator, monkeypatch):
    digests = ["second", "first"]

    def push(client, namespace, name, tree, pending):
        assert pending
        return PushedArtifact(kind=ArtifactKind.FOLDER, namespace=namespace, name=name, digest=digests.pop())

    def apply(request):
        if any(upload.version == "first" for upload in request.uploads):
            raise NotFound("the folder is no longer stored")
        return cluster._apply(request)

    monkeypatch.setattr(project_resources, "push_folder_tree", push)
    coordinator.answer(rpc_catalog.APPLY_WORKLOAD, apply)
    Path("site").mkdir()
    write({"web": {"image": "x", "volumes": ["./site:/site:ro"]}})
    up("")
    assert (digests, list(cluster.workloads)) == ([], [("shop", "web")])
