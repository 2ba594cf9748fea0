"""`workload init`: what it writes is a manifest that our own reader takes, and means what was said."""

from __future__ import annotations

import os
import pty
import sys
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from cloudless.adapters.yaml_documents import load_documents
from cloudless.cli.main import cli
from cloudless.client.operations.manifests.scaffold import Program, generate_manifest
from cloudless.core.manifest import parse_manifests
from cloudless.core.model import ExecutorKind, RestartCondition, RolloutPhase
from tests.harness.builders import build_workload
from tests.unit.core.orchestration.rollouts import CAPACITY, Stage


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    (tmp_path / "My Shop_2").mkdir()
    monkeypatch.chdir(tmp_path / "My Shop_2")


def init(*words):
    return CliRunner().invoke(cli, ["workload", "init", *words])


def read(text):
    (manifest,) = parse_manifests(load_documents(text))
    return manifest


def test_options_become_a_manifest_and_the_next_command_is_printed():
    done = init("web", "--image", "nginx:1.27", "--port", "80", "--health", "/ok", "-e", "A=no", "-e", "B=1.10=x")
    assert (done.exit_code, done.stdout) == (0, "web.yaml: written\n")
    assert "cloudless workload apply -f web.yaml\n" in done.stderr
    made = read(Path("web.yaml").read_text(encoding="utf-8"))
    assert (made.name, made.spec.executor, made.spec.image) == ("web", ExecutorKind.DOCKER, "nginx:1.27")
    assert made.spec.env == {"A": "no", "B": "1.10=x"}
    assert [(port.name, port.container_port, port.host_port) for port in made.spec.ports] == [("http", 80, 0)]
    assert (made.spec.readiness_probe.port, made.spec.readiness_probe.path) == ("http", "/ok")
    again = init("web", "--image", "other")
    assert again.exit_code == 5, "a file that is there is never overwritten"
    assert "nginx" in Path("web.yaml").read_text(encoding="utf-8")


def test_what_is_written_can_be_updated_on_a_full_cluster_and_is_ready_soon():
    words = ("--port", "8010", "--health", "/", "--replicas", "3", "-f", "-", "--", "python3", "-m", "http.server")
    made = read(init("site", *words).stdout)
    assert made.spec.readiness_probe.period_s <= 2
    stage = Stage()
    for node in ("n0", "n1", "n2"):
        stage.cluster.add_node(node, capacity=CAPACITY)
    stage.cluster.add_workload(replace(build_workload(), spec=made.spec))
    stage.go_on()
    stage.cluster.update_workload(env={"A": "new"})
    for _ in range(6):
        stage.go_on()
        stage.pass_s(10)
    assert stage.notes.phase is RolloutPhase.COMPLETED
    assert {task.desired.spec.env.get("A") for task in stage.tasks() if task.active} == {"new"}


def test_a_command_becomes_a_process_and_a_job_runs_once():
    made = read(init("job", "--job", "-f", "-", "--", "sh", "-c", 'echo "a b" é: #').stdout)
    assert made.spec.command == ("sh", "-c", 'echo "a b" é: #')
    assert made.spec.restart_policy.condition is RestartCondition.ON_FAILURE


def test_a_local_file_causes_a_warning_that_it_is_not_on_the_nodes():
    Path("worker.py").write_text("", encoding="utf-8")
    done = init("worker", "--", "python3", "worker.py")
    assert done.exit_code == 0
    assert "warning: tasks will not find the local file worker.py" in done.stderr
    assert "warning" not in init("other", "--", "python3", "/srv/worker.py").stderr
    assert "warning" not in init("image", "--image", "worker:1", "--", "python3", "worker.py").stderr


@pytest.mark.parametrize("odd", ["no", "1.10", "", " a ", "a: b", "#x", "é😀", "null", "~", "a\nb", "'\"", "012", "-"])
def test_a_text_arrives_as_it_was_given(odd):
    assert read(generate_manifest(Program("x", command=("true",), env={"A": odd}))).spec.env == {"A": odd}


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ((), "--image IMAGE or -- COMMAND"),
        (("web",), "--image IMAGE or -- COMMAND"),
        (("Web", "--image", "a"), "metadata.name"),
        (("web", "--image", "a", "--health", "/"), "--health requires --port"),
        (("web", "--image", "a", "--env", "A"), "expected NAME=VALUE"),
        (("web", "--image", "a", "-f", "none/web.yaml"), "none/web.yaml"),
    ],
)
def test_what_cannot_be_written_is_refused_by_its_name(words, said):
    done = init(*words)
    assert done.exit_code == 2
    assert said in done.stderr
    assert not list(Path().iterdir())


@pytest.mark.parametrize(
    ("answers", "said"),
    [
        (b"\n\npython3 -m http.server 8000\n8000\n/\n2\n", ()),
        (
            b"Web_1\ntaken\n\nhttp://x\n\npython3 'x\npython3 -m http.server 8000\nx\n8000\nindex\n/\n-1\n2\n",
            (
                "must be a name of 1 to 63 lowercase",
                "taken.yaml already exists",
                "must not start with http://",
                "No closing quotation",
                "must start with",
            ),
        ),
    ],
    ids=["right", "asked again"],
)
def test_on_a_terminal_it_asks_for_what_is_missing_until_it_can_be_so(monkeypatch, answers, said):
    Path("taken.yaml").touch()
    ours, theirs = pty.openpty()
    with os.fdopen(theirs, "r+b", buffering=0) as terminal:
        os.write(ours, answers)
        with open(os.dup(terminal.fileno()), encoding="utf-8") as typed:
            monkeypatch.setattr(sys, "stdin", typed)
            monkeypatch.setattr(sys, "stderr", open(os.dup(terminal.fileno()), "w", encoding="utf-8"))  # noqa: SIM115
            with pytest.raises(SystemExit) as ended:
                cli(["workload", "init"])
            sys.stderr.close()
    shown = read_to_the_end(ours)
    assert [words for words in said if words not in shown] == []
    assert ended.value.code == 0
    made = read(Path("my-shop-2.yaml").read_text(encoding="utf-8"))
    assert made.spec.command == ("python3", "-m", "http.server", "8000")
    assert (made.spec.ports[0].host_port, made.spec.replicas, made.spec.readiness_probe.path) == (8000, 2, "/")


def read_to_the_end(terminal: int) -> str:
    """Return all that was shown on a terminal whose other end is closed. It comes in pieces."""
    shown = b""
    with suppress(OSError):
        while piece := os.read(terminal, 65536):
            shown += piece
    os.close(terminal)
    return shown.decode()


def test_an_environment_file_becomes_variables_as_they_were_meant(monkeypatch):
    monkeypatch.setenv("TOKEN", "from here")
    Path("web.env").write_bytes(
        b"\xef\xbb\xbf# of compose\r\nUMASK=022\r\nexport TITLE='Big Hall' # both\r\nTOKEN\r\nGONE\r\nA=1"
    )
    done = init("web", "--image", "web:1", "--env-file", "web.env", "-e", "A=2", "-f", "-")
    assert read(done.stdout).spec.env == {"UMASK": "022", "TITLE": "Big Hall", "TOKEN": "from here", "A": "2"}
    assert "GONE is omitted" in done.stderr
    assert "GONE" not in init("web", "--image", "w", "--env-file", "web.env", "-e", "GONE=1", "-f", "-").stderr
    Path("web.env").write_text("A=1\nB='x\n", encoding="utf-8")
    refused = init("web", "--image", "web:1", "--env-file", "web.env")
    assert (refused.exit_code, "web.env: line 2: the value is missing the closing quote" in refused.stderr) == (2, True)


def test_passwords_are_written_as_secrets_or_cause_a_plaintext_warning():
    words = ("--image", "a", "-e", "DB_PASSWORD=x1", "-e", "DB=postgres://ann:x1@db/a", "-e", "MODE=fast")
    clear = init("web", *words)
    assert "the manifest contains DB_PASSWORD, DB in plaintext; use --secrets" in clear.stderr
    assert read(Path("web.yaml").read_text(encoding="utf-8")).spec.env["DB_PASSWORD"] == "x1"
    kept = init("shop", *words, "--secrets")
    text = Path("shop.yaml").read_text(encoding="utf-8")
    assert "x1" not in text
    made = read(text).spec
    assert (made.env, [use.env for use in made.secrets]) == ({"MODE": "fast"}, ["DB_PASSWORD", "DB"])
    hints = [f"to store the secret, run: cloudless secret set {use.name}\n" for use in made.secrets]
    assert [hint in kept.stderr for hint in hints] == [True, True]
