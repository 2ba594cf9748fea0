"""A route takes one line, errors name Compose keys, and a warning appears once."""

import pytest

from cloudless.core.compose.compose_terms import name_field, to_compose_terms
from cloudless.core.compose.convert.inputs_and_outputs import DeployedService
from cloudless.core.compose.plan.conversion import list_conversion_notes
from cloudless.errors import InvalidSpec
from tests.unit.core.compose.converting import Converted


def convert_web(tmp_path, *lines, **facts):
    return Converted(tmp_path, "\n    ".join(("services:\n  web:", "image: x", *lines)), **facts)


def route(port):
    return f"x-cloudless: {{ingress: [{{host: a.example.com, port: {port}}}]}}"


@pytest.mark.parametrize("facts", [{"nodes": {}}, {"can_publish_ports": False}])
@pytest.mark.parametrize("port", ["8000", "'${UNSET:-8000}'"])
@pytest.mark.parametrize("other", ["", "ports: ['2222:22']"])
def test_a_route_declares_its_port(tmp_path, facts, port, other):
    exposed = convert_web(tmp_path, other, "expose: [8000]", route(8000), **facts)
    assert convert_web(tmp_path, other, route(port), **facts)["web"] == exposed["web"]


@pytest.mark.parametrize(
    ("lines", "key", "expected"),
    [
        (["x-cloudless: {ingress: [a.example.com]}"], "x-cloudless.ingress", "port: 8000"),
        (["x-cloudless: {ingress: {host: a.example.com}}"], "x-cloudless.ingress", "must be a list"),
        ([route(81), "ports: ['81:80']"], "x-cloudless.ingress", "use `port: 80`"),
        (["x-cloudless: {host: a.example.com}"], "x-cloudless.host", "port: 8000"),
        (["x-cloudless: {ingres: []}"], "x-cloudless.ingres", "did you mean ingress"),
        (["healthcheck: {test: a, interval: 2h}"], "healthcheck.interval", "3600 seconds"),
        (
            ["x-cloudless: {schedule: {cron: '@daily'}}", "deploy: {mode: global}"],
            "x-cloudless.schedule",
            "deploy.mode",
        ),
        (["volumes: [{type: volume, target: /a, read_only: true}]"], "volumes[0].type", "a named volume"),
        ([route(70000)], "x-cloudless.ingress", "between 1 and 65535"),
        ([route("http")], "x-cloudless.ingress", "ingress[0].port: "),
        ([route(80), "network_mode: none"], "x-cloudless.ingress", "`network_mode: none`"),
        (["network_mode: host", "sysctls: {net.a: 1}"], "sysctls.net.a", "`network_mode: host`"),
    ],
)
def test_an_error_names_one_compose_key(tmp_path, lines, key, expected):
    ((path, message),) = convert_web(tmp_path, *lines).said("refused").items()
    assert path == f"services.web.{key}"
    assert expected in message
    assert "spec." not in message


@pytest.mark.parametrize(
    ("message", "expected"),
    [
        ("use `spec.ingress` instead", "use `x-cloudless.ingress` instead"),
        ("remove `resources.limits.memory`", "remove `mem_limit`"),
        ("`mode: PER_NODE` or `subPath: a/b`", "`deploy.mode: global` or `volume.subpath: a/b`"),
        ("the app logged: cannot read `command`, `mode: fast` or `NEVER` from the manifest", None),
        ("spec.after[0].workload: cycle", "depends_on: cycle"),
        ("cannot open spec.yaml, /app/spec.env, `rollout.sh` or `myValue`", None),
    ],
)
def test_only_manifest_fields_are_replaced(message, expected):
    assert to_compose_terms(message) == (expected or message)


@pytest.mark.parametrize(
    ("message", "expected"),
    [
        ("the tasks of workload shop/web are crashing", "the containers of service shop/web are crashing"),
        ("task web-abcd2345 keeps the old task's port", "container web-abcd2345 keeps the old container's port"),
        ("2 tasks wait until workload tasks is ready", "2 containers wait until service tasks is ready"),
        ("the container of task web-abcd2345 fills the disk", "container web-abcd2345 fills the disk"),
        ("tasks keeps crashing in the tasks/ folder, the tasks.py file and the task-runner", None),
        ("failed to create task for container: failed to create shim task: OCI runtime create failed", None),
        ('run `cloudless workload logs shop/web`; the check printed "no tasks"', None),
        ("the value 'no tasks' is invalid", None),
        (
            "the task failed: check exited with code 1: no task in spec.env",
            "the container failed: check exited with code 1: no task in spec.env",
        ),
        ("silenced by ann for another 2h00m: the task is known", None),
    ],
)
def test_nouns_are_replaced_but_names_commands_and_quotations_are_not(message, expected):
    assert to_compose_terms(message) == (expected or message)


@pytest.mark.parametrize(
    ("path", "key"),
    [
        ("env.MODE", "environment.MODE"),
        ("env.image", "environment.image"),
        ("readinessProbe.period", "healthcheck.interval"),
        ("image (pushed)", "image"),
        ("ingress shop.test/", "ingress shop.test/"),
    ],
)
def test_a_changed_field_is_named_by_its_compose_key(path, key):
    assert name_field(path) == key


@pytest.mark.parametrize("form", ["cron: %s", "schedule: {cron: %s}", "- %s"])
@pytest.mark.parametrize("cron", ["*/5 * * * *", "* * * * *", "@daily"])
def test_an_unquoted_schedule_gets_the_advice_to_add_quotes(tmp_path, form, cron):
    with pytest.raises(InvalidSpec, match=r"compose\.yaml:5: invalid YAML syntax: .* quote values .* such as \* or @"):
        convert_web(tmp_path, "x-cloudless:", "  " + form % cron)


def test_more_services_cause_no_more_warnings(tmp_path):
    def list_messages(count):
        services = "".join(
            f"  s{n}:\n    image: postgres\n    environment: {{A: '${{UNSET_{n}}}', B: 1.10}}\n"
            f"    volumes: ['/srv/{n}:/a:ro', './missing{n}:/b:ro']\n"
            for n in range(count)
        )
        conversion = Converted(tmp_path, "services:\n" + services).conversion
        return [*list_conversion_notes(conversion), *conversion.warnings]

    assert len(list_messages(7)) == len(list_messages(1))
    assert "UNSET_5, UNSET_6 are not set" in " ".join(list_messages(7))


TRAEFIK = """
services:
  web: {image: x, expose: [80], labels: ["traefik.http.routers.web.rule=Host(`a.example.com`)"]}
  proxy: {image: traefik, environment: [TRAEFIK_PROVIDERS_DOCKER=true], %s}
configs: {static: {content: x}}
"""


@pytest.mark.parametrize(
    "settings",
    [
        "ports: ['80:80'], volumes: ['./a.yml:/traefik.yml']",
        "ports: ['80:80'], volumes: ['/srv/conf:/etc/traefik/']",
        "ports: ['80:80'], configs: [{source: static, target: /etc/traefik/traefik.toml}]",
        "ports: ['80:80'], command: --configFile /a.yml",
        "ports: ['80:80'], command: --providers.file.directory=/rules",
        "ports: []",
    ],
)
def test_unknown_restrictions_stop_only_the_first_deployment(tmp_path, settings):
    new = {"nodes": {}}
    text = TRAEFIK + "x-cloudless: {safeReleases: false}"
    (message,) = Converted(tmp_path, text % settings, **new).said("refused").values()
    accepted = Converted(tmp_path, text % f"{settings}, x-cloudless-keep: false", **new)
    assert message not in accepted.conversion.warnings
    for facts in ({}, new | {"deployed": {"web": DeployedService()}}):
        converted = Converted(tmp_path, text % settings, **facts)
        assert converted["web"] == accepted["web"]
        assert message in converted.conversion.warnings


def test_a_certificate_store_is_not_a_restriction(tmp_path):
    settings = "ports: ['80:80'], volumes: ['./acme:/etc/traefik/acme']"
    assert Converted(tmp_path, TRAEFIK % settings, nodes={})["web"]["ingress"]
