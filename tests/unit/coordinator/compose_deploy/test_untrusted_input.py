"""A pasted file cannot read the coordinator's host, and no copy of a secret is stored without a warning."""

from contextlib import suppress

import pytest

from cloudless.errors import Conflict, UserError
from tests.unit.coordinator.compose_deploy.compose_deploy_fixtures import ENV, SHOP


@pytest.mark.parametrize(
    ("text", "env", "place"),
    [
        (SHOP, ENV + "URL=pg://app:canary-1@db", "line 2 of .env"),
        (SHOP, "# KEY=canary-1\n" + ENV, "line 1 of .env"),
        (SHOP, "MODE=canary-1\nKEY=pg://app:${MODE}@db", "line 1 of .env"),
        (SHOP.replace("configs: [conf]", "command: serve canary-1"), ENV, "line 5 of compose.yaml"),
    ],
    ids=["url", "comment", "part", "command"],
)
async def test_storing_a_copy_of_a_secret_needs_a_confirmation(shop, text, env, place):
    with pytest.raises(Conflict, match=f"{place} contains the value") as raised:
        await shop.deploy(text, env)
    assert "canary" not in str(raised.value)


async def test_the_parts_of_a_secret_are_redacted(shop):
    await shop.deploy(SHOP, "\ufeffWORD=canary-1\r\nLOGIN=app:$WORD\r\nKEY=pg://${LOGIN}@db")
    env = (await shop.read_source()).env_file
    assert "canary" not in env
    await shop.deploy(SHOP, env)
    assert shop.read_secret("key") == "pg://app:canary-1@db"


async def test_a_reference_to_a_secret_gets_its_next_value(shop):
    text = SHOP.replace("configs: [conf]", "environment: {DB_PASSWORD: $COPY}")
    await shop.deploy(text, ENV + "COPY=${KEY}")
    await shop.deploy(text, (await shop.read_source()).env_file.replace("KEY=[redacted]", "KEY=next"), confirmed=True)
    assert shop["web"].spec.env["DB_PASSWORD"] == "next"


@pytest.mark.parametrize(("old", "new"), [("configs: [conf]", "env_file: .env"), ("MODE", "KEY")])
async def test_the_plan_warns_about_a_secret_in_plaintext(shop, old, new):
    assert "secret value of KEY in plaintext" in (await shop.plan(SHOP.replace(old, new), ENV)).plan.warnings[0]


@pytest.mark.parametrize(
    "text",
    [
        "include: [PATH]",
        "services: {web: {extends: {file: PATH, service: web}}}",
        "services: {web: {image: x, env_file: PATH}}",
        "services: {web: {image: x, label_file: PATH}}",
        "services: {web: {image: x, configs: [a]}}\nconfigs: {a: {file: PATH}}",
        "services: {web: {image: x, secrets: [a]}}\nsecrets: {a: {file: PATH}}",
        "services: {web: {image: x, secrets: [a]}}\nsecrets: {a: {environment: HOST_VALUE}}",
        "services: {web: {image: '${HOST_VALUE:?}'}}",
    ],
)
async def test_files_and_variables_of_the_host_are_not_available(shop, tmp_path, monkeypatch, text):
    (path := tmp_path / "host.yaml").write_text("services: {web: {image: canary}}")
    monkeypatch.setenv("HOST_VALUE", "canary")
    for env in ("HOST_VALUE", f"COMPOSE_FILE={path}", f"COMPOSE_ENV_FILES={path}"):
        planned = await shop.plan(text.replace("PATH", str(path)), env)
        assert planned.plan.problems
        assert "canary" not in str(planned)


@pytest.mark.extended
@pytest.mark.parametrize(
    "value", ["", "\0", "..", "a/b", "é", "\u202e", "x" * 300, "{}", "[]", "~", "-1", "${", r'"\ud800"'], ids=ascii
)
async def test_senseless_values_cause_only_user_errors(shop, value):
    words = ("web", "key", "KEY", "conf", "data", '"mode=${MODE:-live}"', "{environment: KEY}", SHOP)
    files = [(SHOP.replace(word, value).replace(f"{value}igs", "configs"), ENV) for word in words]
    names = ("KEY", "TAG", "COMPOSE_FILE", "COMPOSE_PROJECT_NAME", "COMPOSE_PROFILES", "COMPOSE_PATH_SEPARATOR")
    for text, env in (*files, *((SHOP, f"{ENV}{name}={value}") for name in names), (SHOP, value)):
        with suppress(UserError):
            await shop.send(text, env, plan_token=(await shop.plan(text, env)).plan_token or value, confirmed=True)
