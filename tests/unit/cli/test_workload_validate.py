"""`workload validate` reports every problem with its file and line, and needs no cluster."""

import json
import socket

import pytest
from click.testing import CliRunner

from cloudless.adapters.yaml_documents import load_documents
from cloudless.cli.main import cli
from tests.architecture.tree import ROOT

HEAD = "apiVersion: cloudless/v1\nkind: Workload\nmetadata:\n  name: web\nspec:\n"
VALID = HEAD + "  image: nginx\n"
DOCUMENT = {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": "web"}}


@pytest.fixture
def validate(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(socket.socket, "connect", lambda *_: pytest.fail("the command opened a connection"))

    def run(files, *arguments, stdin=None):
        for name, content in files.items():
            (tmp_path / name).write_bytes(content if isinstance(content, bytes) else content.encode())
        environment = {"HOME": str(tmp_path), "XDG_CONFIG_HOME": str(tmp_path), "CLOUDLESS_CONTEXT": "missing"}
        command = ["workload", "validate", *files, *arguments]
        return CliRunner().invoke(cli, command, input=stdin, env=environment, catch_exceptions=False)

    return run


def list_positions(result):
    return [(problem["file"], problem["line"], problem["field"]) for problem in json.loads(result.stdout)["problems"]]


def test_a_valid_manifest_passes_and_the_remaining_checks_are_listed(validate):
    result = validate({"web.yaml": VALID})
    assert (result.exit_code, result.stdout) == (0, "web.yaml: workload web is valid\n")
    assert "Only a cluster can check" in result.stderr
    assert "your permissions" in result.stderr


def test_all_problems_of_all_files_are_printed_with_their_lines(validate):
    files = {"a.yaml": VALID + "  replicas: -1\n  imge: x\n", "b.yaml": "a: 1\nb: [\n", "c.yaml": VALID}
    result = validate(files, "missing.yaml")
    first, second, syntax, duplicate, missing = result.stdout.splitlines()
    assert first == "a.yaml:7: spec.replicas: must be between 0 and 10000, not -1"
    assert second == 'a.yaml:8: spec: unknown field "imge"; did you mean image?'
    assert syntax.startswith("b.yaml:3: not valid YAML")
    assert duplicate == "c.yaml:4: metadata.name: workload default/web is already defined at a.yaml:4"
    assert missing == "missing.yaml: No such file or directory"
    assert result.exit_code == 2
    assert result.stderr == "error: the manifests have 5 problems\n"


@pytest.mark.parametrize(
    ("text", "line", "field"),
    [
        ("  ports:\n    - name: a\n    - name: b\n      host_port: x\n", 10, "spec.ports[1].hostPort"),
        ("  env:\n    a: b\n    a.b: null\n", 9, "spec.env.a.b"),
        ("  env:\n    A: b\n    1x: c\n", 9, "spec.env"),
        ("  volumes:\n    - name: a\n      mountPath: /a\n    - name: b\n", 10, "spec.volumes[1].mountPath"),
        ("  livenessProbe:\n    httpGet:\n      path: /\n      port: x\n", 10, "spec.livenessProbe.http.port"),
        ("  secrets:\n    - a\n    - b/c\n", 9, "spec.secrets[1].name"),
        ("  tty: true\n  7: x\n", 8, "spec"),
        ("---\n---\n" + VALID.replace("web", "db") + "  tty: 1\n", 15, "spec.tty"),
    ],
)
def test_a_problem_is_located_at_its_field_or_at_the_closest_parent(validate, text, line, field):
    assert list_positions(validate({"web.yaml": VALID + text}, "-o", "json")) == [("web.yaml", line, field)]


def test_lines_are_the_same_in_a_file_from_windows(validate):
    content = (VALID + "  tty: 1\n").replace("\n", "\r\n").encode("utf-8-sig")
    assert list_positions(validate({"web.yaml": content}, "-o", "json")) == [("web.yaml", 7, "spec.tty")]


def test_problems_in_a_sequence_of_json_documents_have_lines(validate):
    first = json.dumps(DOCUMENT | {"spec": {"image": "i"}})
    second = json.dumps(DOCUMENT | {"metadata": {"name": "db"}, "spec": {"image": "i", "tty": 1}}, indent="\t")
    result = validate({}, "-", "-o", "json", stdin=f"{first}\n{second}\n")
    assert list_positions(result) == [("standard input", 10, "spec.tty")]


def test_json_may_escape_an_emoji_as_a_surrogate_pair(validate):
    text = json.dumps(DOCUMENT | {"spec": {"image": "i", "env": {"MOOD": "é \U0001f600"}}})
    assert validate({"web.json": text}).exit_code == 0
    assert load_documents(text)[0]["spec"]["env"] == {"MOOD": "é \U0001f600"}
    assert validate({"web.json": text.replace("\\ude00", "")}).exit_code == 2


def test_an_empty_file_is_a_problem_only_if_there_is_no_workload_at_all(validate):
    assert validate({"empty.yaml": "# nothing\n"}).stdout == "empty.yaml: contains no workload\n"
    assert validate({"empty.yaml": "", "web.yaml": VALID}, "-o", "name").stdout == "web\n"


def test_a_warning_does_not_fail_the_command(validate):
    result = validate({"web.yaml": VALID.replace("web", "a..b")})
    assert result.exit_code == 0
    assert "warning: web.yaml:4: metadata.name: must have a letter or digit on both sides" in result.stderr


def test_every_bundled_example_is_valid(validate):
    examples = sorted((ROOT / "examples").glob("*.yaml"))
    assert examples
    assert [path.name for path in examples if validate({}, "-f", f"example:{path.stem}").exit_code] == []
