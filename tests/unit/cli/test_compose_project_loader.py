"""What `load_project` adds to Docker's resolution: source locations, errors with hints, and file encodings."""

from __future__ import annotations

import io

import pytest

from cloudless.errors import InvalidSpec, NotFound
from tests.compose_projects import HOME, load_in, write_project
from tests.tricky_compose_projects import REFUSED, TRICKY


@pytest.fixture
def load(tmp_path):
    return lambda text, *files, **options: load_in(write_project(tmp_path, text), files, **options)


def list_problems(load, text, *files, **options):
    with pytest.raises(InvalidSpec) as caught:
        load(text, *files, **options)
    return [str(problem) for problem in caught.value.problems]


def test_each_value_knows_its_line_through_anchors_extends_overrides_and_env_files(load):
    project = load("""
        x-common: &common
          restart: always
        services:
          web:
            <<: *common
            extends: {file: sub/base.yaml, service: base}
            env_file: web.env
            ports:
              - 80-81:80-81
        == compose.override.yaml
        services:
          web:
            environment:
              - B=2
            ports: [90:90]
        == sub/base.yaml
        services:
          base:
            image: x
        == web.env
        M="two
        lines"
        A=1
        B=1
    """)
    places = {path[2:]: str(place) for path, place in project.places.items() if path[:2] == ("services", "web")}
    assert places[()] == "compose.yaml:4"
    assert places["restart",] == "compose.yaml:2"
    assert places["image",] == "sub/base.yaml:3"
    assert places["environment", "A"] == "web.env:3"
    assert places["environment", "B"] == "compose.override.yaml:4"
    assert places["ports", 1, "target"] == "compose.yaml:9"
    assert places["ports", 2] == "compose.override.yaml:5"
    assert ("networks",) not in places
    assert ("ports", 0, "protocol") not in places


def test_unknown_keys_stay_and_extensions_only_below_the_top(load):
    project = load("x-a: 1\nsurvices: 1\nservices: {a: {image: x, imag: '', x-cloudless: {replicas: 2, args: [a, a]}}}")
    assert set(project.document) == {"name", "services", "networks", "survices"}
    assert project.document["services"]["a"]["x-cloudless"] == {"replicas": 2, "args": ["a", "a"]}
    assert str(project.places["services", "a", "imag"]) == "compose.yaml:3"


def test_paths_that_were_relative_are_listed_as_written(load, tmp_path):
    project = load("""
        services: {a: {image: x, volumes: [./a/:/a, ~/b:/b, /c:/c, ../d:/d, bound:/e]}}
        volumes: {bound: {driver_opts: {o: bind, type: none, device: ./e}}}
    """)
    assert project.local_paths == {
        f"{tmp_path}/a": "./a/",
        f"{HOME}/b": "~/b",
        f"{tmp_path.parent}/d": "../d",
        f"{tmp_path}/e": "./e",
    }


def test_all_wrong_types_are_reported_together(load):
    assert list_problems(
        load,
        """
        services:
          web:
            image: x
            ports:
              - target: http
            healthcheck: [a]
            environment:
              - A: 1
    """,
    ) == [
        "compose.yaml:5: services.web.ports[0].target: must be a port number from 1 to 65535",
        "compose.yaml:6: services.web.healthcheck: "
        "must be a mapping with keys such as test, interval, timeout, but is a list",
        "compose.yaml:8: services.web.environment[0]: "
        "must be a NAME=value string (quoted if it contains a colon followed by a space), but is a mapping",
    ]


@pytest.mark.parametrize(
    ("text", "words"),
    {
        **REFUSED,
        "include: [oci://example.com/a]": "oci://example.com/a: remote Compose files are not supported",
        "services: {a: {extends: {file: 'https://example.com/a.yaml', service: a}}}": (
            "remote Compose files are not supported"
        ),
        "services:\n\ta: {image: x}": "replace tabs",
        "services:\n\u00a0\u00a0a: {image: x}": "invisible character U+00A0",
        "services: {a: {image: {{ image }}}}": "template",
        "services: {a: {image: !vault x}}": "tag",
        "services: {a: {image: x, volumes: ['C:\\data:/data']}}": "Windows",
        "apiVersion: cloudless/v1\nkind: Workload": "cloudless workload apply",
        "x-a: &a [*a]": "alias",
        "x-a: " + "[" * 99 + "]" * 99: "nested deeper",
        "x-0: &0 a\n" + "".join(f"x-{n + 1}: &{n + 1} [*{n}]\n" for n in range(99)): "nested deeper",
        "x-0: &0 a\n"
        + "".join(f"x-{n + 1}: &{n + 1} [*{n}, *{n}]\n" for n in range(40)): "after its aliases are expanded",
        "x-a: " + "${A:-" * 99 + "}" * 99: "nested more than",
    }.items(),
    ids=lambda text: text[:60],
)
def test_an_error_includes_the_file_and_a_fix(load, text, words):
    (problem,) = list_problems(load, text)
    assert problem.startswith("compose.yaml")
    assert words in problem


def test_variables_that_double_themselves_are_refused(load):
    assert "is longer than" in list_problems(load, "services: {}\n== .env\nA=a\n" + "A=$A$A\n" * 40)[0]


def test_a_broken_env_file_is_not_quoted(load):
    problems = list_problems(load, "services: {}\n== .env\nA=first\nsecond half\nB='hunter2\n")
    assert [problem.split(": ")[0] for problem in problems] == [".env:2", ".env:3"]
    assert not any(word in " ".join(problems) for word in ("second", "hunter2"))


def test_a_dollar_in_a_password_is_reported_without_the_text_after_it(load):
    (warning,) = load("services: {}\n== .env\nA=pa$sword\n").warnings
    assert warning.startswith(".env:1: A: ")
    assert "sword" not in warning


def test_what_compose_does_in_silence_gets_a_warning(load):
    warnings = load("""
        services:
          a:
            image: x$UNSET
            command: a && b
            environment: {UMASK: 022, PORT: 80, QUOTED: "022"}
    """).warnings
    assert [warning.split(": ")[0] for warning in warnings] == [f"compose.yaml:{line}" for line in (3, 4, 5)]


def test_naming_a_service_switches_its_profiles_on(load):
    text = "services: {a: {image: x}, tool: {image: x, profiles: [p]}, c: {image: x, profiles: [q]}}"
    assert load(text).disabled == ("tool", "c")
    assert load(text, services=["tool"]).disabled == ("c",)
    with pytest.raises(NotFound, match="did you mean tool"):
        load(text, services=["tools"])


def test_a_file_may_come_on_standard_input(load, tmp_path):
    stdin = io.BytesIO(b"services: {a: {user: u}}")
    project = load("services: {a: {image: x}}", "-", "compose.yaml", read_stdin=stdin.read)
    assert (project.directory, project.files) == (str(tmp_path), ("standard input", "compose.yaml"))
    assert project.document["services"]["a"]["user"] == "u"


def test_a_missing_file_is_named(load, tmp_path):
    with pytest.raises(NotFound, match="-f"):
        load_in(tmp_path)
    assert list_problems(load, "", "none.yaml", ".") == [
        ".: the file cannot be read: Is a directory",
        "none.yaml: the file is missing; check the path",
    ]


def test_an_included_project_lends_the_variables_of_its_secrets_only(load):
    project = load("""
        include: [sub/compose.yaml]
        == sub/compose.yaml
        services: {a: {image: x, secrets: [s]}}
        secrets: {s: {environment: A}}
        == sub/.env
        A=1
        B=2
    """)
    assert (project.variables.get("A"), project.variables.get("B")) == ("1", None)


@pytest.mark.parametrize(("encoding", "end"), [("utf-8", "\r"), ("utf-8-sig", "\r\n")])
@pytest.mark.parametrize("name", ["dotenv", "extends"])
def test_files_saved_by_other_editors_give_the_same_project(load, tmp_path, name, encoding, end):
    plain = load(TRICKY[name])
    for file in filter(lambda path: path.is_file(), tmp_path.rglob("*")):
        file.write_bytes(file.read_text(encoding="utf-8").replace("\n", end).encode(encoding))
    assert load_in(tmp_path) == plain


@pytest.mark.parametrize("name", ["compose.yaml", ".env", "web.env"])
@pytest.mark.parametrize("encoding", ["utf-16", "cp1252"])
def test_a_file_that_is_not_utf8_is_named(tmp_path, name, encoding):
    write_project(tmp_path, "services: {web: {image: x, env_file: web.env}}\n== .env\nA=1\n== web.env\nB=2")
    file = tmp_path / name
    file.write_text("# Köln\n" + file.read_text(encoding="utf-8"), encoding=encoding)
    with pytest.raises(InvalidSpec, match=rf"{name}: is not UTF-8 text \(line 1, .*save it as UTF-8"):
        load_in(tmp_path)


def test_a_name_without_usable_characters_causes_a_warning(load, tmp_path):
    project = load("name: Магазин\nservices: {web: {image: x}}")
    assert project.name == tmp_path.name
    assert [warning.partition(" because")[0] for warning in project.warnings] == ["compose.yaml:1: name: is ignored"]
