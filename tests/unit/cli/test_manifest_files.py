"""The files that `apply` and `plan` take: several, folders and standard input, as one change."""

from __future__ import annotations

import codecs
import json
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml
from click.testing import CliRunner, Result

from cloudless.cli.main import cli
from cloudless.client.transport import rpc_catalog
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.v1 import workload_pb2
from tests.architecture.tree import ROOT
from tests.unit.cli.scripted_coordinator import FakeCoordinator


@pytest.fixture
def coordinator() -> Iterator[FakeCoordinator]:
    made = FakeCoordinator()
    made.answer(rpc_catalog.APPLY_WORKLOAD, workload_pb2.ApplyWorkloadResponse())
    made.answer(rpc_catalog.PLAN_WORKLOAD, workload_pb2.PlanWorkloadResponse())
    yield made
    made.stop()


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    for name, text in {
        "b.yaml": "kind: B\n---\nkind: B2",
        "a.yml": "# first\nkind: A\n",
        "c.json": '{"kind": "C"}{"kind": "C2"}',
        "empty.yaml": "# nothing yet\n",
        "notes.txt": "kind: [",
        "more/d.yaml": "---\nkind: D\n",
    }.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text, encoding="utf-8")
    return tmp_path


def run(coordinator: FakeCoordinator, *words: str, stdin: str | bytes | None = None) -> Result:
    return CliRunner().invoke(cli, ["--coordinator", coordinator.address, "workload", *words], input=stdin)


def kinds(coordinator: FakeCoordinator) -> list[str]:
    """Return the documents of the only request, apart from the dry run that `apply` makes for warnings."""
    (request,) = (request for request in coordinator.requests if not getattr(request, "dry_run", False))
    return [document["kind"] for document in yaml.safe_load_all(request.manifest)]


@pytest.mark.parametrize("command", ["apply", "plan"])
def test_several_files_are_one_change_in_the_order_named(
    coordinator: FakeCoordinator, folder: Path, command: str
) -> None:
    words = [command, "-f", str(folder / "b.yaml"), "-f", "-", str(folder / "a.yml")]
    assert run(coordinator, *words, stdin="kind: Typed").exit_code == 0
    assert kinds(coordinator) == ["B", "B2", "Typed", "A"]


def test_a_folder_gives_its_manifests_by_name(coordinator: FakeCoordinator, folder: Path) -> None:
    assert run(coordinator, "apply", "-f", str(folder)).exit_code == 0
    assert kinds(coordinator) == ["A", "B", "B2", "C", "C2"]


def test_folders_within_a_folder_are_read_when_asked_for(coordinator: FakeCoordinator, folder: Path) -> None:
    assert run(coordinator, "apply", "-R", str(folder)).exit_code == 0
    assert kinds(coordinator) == ["A", "B", "B2", "C", "C2", "D"]


def test_a_coordinators_validation_error_is_mapped_to_its_file(coordinator: FakeCoordinator, folder: Path) -> None:
    problems = [
        FieldViolation("document 3: spec", "is missing"),
        FieldViolation("document 1: metadata.name", "default/web is already defined in document 2"),
    ]
    coordinator.answer(rpc_catalog.APPLY_WORKLOAD, InvalidSpec(problems))
    result = run(coordinator, "apply", "-f", str(folder / "a.yml"), "-f", str(folder / "b.yaml"))
    assert result.exit_code == 2
    assert f"{folder}/b.yaml, document 2: spec: is missing" in result.stderr
    assert (
        f"{folder}/a.yml: metadata.name: default/web is already defined in {folder}/b.yaml, document 1" in result.stderr
    )


def test_every_file_that_cannot_be_read_is_named_and_nothing_is_sent(
    coordinator: FakeCoordinator, folder: Path
) -> None:
    (folder / "a.yml").write_text("kind: A\n  b: c\n", encoding="utf-8")
    (folder / "b.yaml").write_text("kind: [", encoding="utf-8")
    result = run(coordinator, "apply", "-f", str(folder))
    assert result.exit_code == 2
    assert f"{folder}/a.yml: not valid YAML" in result.stderr
    assert f"{folder}/b.yaml: not valid YAML" in result.stderr
    assert not coordinator.requests


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ([], "specify a manifest FILE"),
        (["-f", "-", "-"], "only once"),
        (["none.yaml"], "No such file"),
        (["https://example.org/web.yaml"], "curl -fsS"),
    ],
)
def test_an_argument_that_is_not_a_file_is_rejected_with_a_hint(
    coordinator: FakeCoordinator, words: list[str], said: str
) -> None:
    result = run(coordinator, "apply", *words)
    assert result.exit_code == 2
    assert said in result.stderr


def test_a_folder_without_manifests_is_refused(coordinator: FakeCoordinator, tmp_path: Path) -> None:
    result = run(coordinator, "apply", "-f", str(tmp_path))
    assert (result.exit_code, "contains no manifest files (.json, .yaml or .yml)" in result.stderr) == (2, True)


def test_a_file_may_start_with_a_byte_order_mark(coordinator: FakeCoordinator) -> None:
    raw = codecs.BOM_UTF8 + b"kind: \xc3\x84"
    assert run(coordinator, "apply", "-", stdin=raw).exit_code == 0
    assert coordinator.requests[0].manifest == "kind: Ä"


def test_another_encoding_is_refused_with_its_line(coordinator: FakeCoordinator) -> None:
    result = run(coordinator, "apply", "-", stdin="kind: A\nname: Jürgen\n".encode("latin-1"))
    assert result.exit_code == 2
    assert "is not UTF-8 text (line 2, byte 15); save it as UTF-8" in result.stderr


def test_more_files_than_one_change_may_have_are_refused(coordinator: FakeCoordinator, tmp_path: Path) -> None:
    for number in range(201):
        (tmp_path / f"{number}.json").write_text(json.dumps({"kind": "A"}), encoding="utf-8")
    result = run(coordinator, "apply", "-f", str(tmp_path))
    assert (result.exit_code, "exceed the request limit of 200 documents" in result.stderr) == (2, True)


def test_the_examples_that_come_along_need_no_file_here(
    coordinator: FakeCoordinator, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert run(coordinator, "plan", "-f", "example:batch").exit_code == 0
    assert "name: batch\n" in coordinator.requests[-1].manifest
    assert "available examples: batch, batches, " in run(coordinator, "plan", "-f", "example:lots").stderr
    assert run(coordinator, "example", "batch").output == (ROOT / "examples/batch.yaml").read_text(encoding="utf-8")
    assert "example:batch\n" in run(coordinator, "example", "-o", "name").output
    notes = {one["name"]: one["note"] for one in json.loads(run(coordinator, "example", "-o", "json").output)}
    assert notes["hello"] == "A small web service: three replicas, spread over the zones"
    missing = run(coordinator, "apply", "-f", "examples/batch.yaml")
    assert (
        "No such file or directory; use `-f example:batch` for the example that is bundled with cloudless"
        in missing.stderr
    )
