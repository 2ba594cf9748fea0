"""Programs written against the earliest release that is supported keep working: its own command line and agents prove
it.

A cluster whose coordinator is of today, with old agents and one of today, is asked everything by the old command line,
by today's and over HTTP. It must answer what the old release did on a cluster of its own; see `recorded_answers`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from cloudless.cli.main import cli as program
from cloudless.etcd.binary_lookup import EtcdBinary
from cloudless.settings import find_unknown_settings
from tests.architecture.tree import ROOT
from tests.integration.broken_promises import breaks_of_answer, breaks_of_commands, breaks_of_shape
from tests.integration.cluster import LocalCluster, manifest_of
from tests.integration.earlier_release import COMMITS, Answer, CommandLine, ask_release, to_parameters, unpack_shared
from tests.integration.etcd_fixture import binary
from tests.integration.recorded_answers import Record, Recorded, read_record
from tests.integration.release_questions import (
    AGENTS,
    INSIDE,
    JSON,
    LIMITS_EXAMPLE,
    MOMENTARY,
    OF_RELEASES,
    Answers,
    Shown,
    apply_all,
    ask_http,
    change,
    command_line,
    look,
    start,
)

__all__ = ["binary"]
pytestmark = pytest.mark.integration

TOLD_MAX = 40


@dataclass
class Both:
    """What was answered by the old release alone, and by today's to the old command line and to its own.

    `newer`: why a task that names what old agents do not know waits, and what the doctor says of these agents.
    `limits`: the results of `run_limits_example`.
    """

    before: Record
    to_old: Shown
    to_new: Shown
    newer: Answer
    doctor: Answer
    limits: dict[str, Any]


@pytest.fixture(scope="module")
def old(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return unpack_shared(tmp_path_factory, "0.1.0")


@pytest.fixture(scope="module", params=to_parameters(COMMITS))
def released(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return the tree of each release, one after the other."""
    return unpack_shared(tmp_path_factory, request.param)


@pytest.fixture(scope="module")
def both(tmp_path_factory: pytest.TempPathFactory, binary: EtcdBinary, old: Path) -> Both:
    to_old, to_new = Shown(), Shown()
    with (
        start(tmp_path_factory.mktemp("cluster"), binary, old, ROOT) as cluster,
        command_line(cluster, old) as old_cli,
        command_line(cluster, ROOT) as new_cli,
    ):
        apply_all(cluster, old_cli, to_old)
        with ThreadPoolExecutor() as threads:
            looks = [threads.submit(look, old_cli, to_old), threads.submit(look, new_cli, to_new)]
            for one in looks:
                one.result()
        change(cluster, old_cli, to_old)
        apply_all(cluster, new_cli, to_new, settle=False)
        change(cluster, new_cli, to_new)
        ask_http(cluster, to_new)
        cluster.apply(manifest_of("newer", workingDir="/", placement={"zones": [AGENTS["agent-1"]]}))
        newer = cluster.until(lambda: explain(new_cli, "newer"), "it is told why the task has no node")
        doctor = new_cli("cluster", "doctor", *JSON)
        limits = run_limits_example(cluster, old_cli)
    return Both(read_record(), to_old, to_new, newer, doctor, limits)


def run_limits_example(cluster: LocalCluster, cli: CommandLine) -> dict[str, Any]:
    """Apply the example, and wait until its task is ready or, on a host without cgroups, fits no node."""
    cli.output("workload", "apply", "-f", LIMITS_EXAMPLE)
    features = set(cli.json("node", "get", "agent-1")["info"]["capabilities"])
    has_cgroups = features >= {"limit-cpu", "limit-memory", "limit-pids"}
    if has_cgroups:
        cluster.until(lambda: cli.json("workload", "get", "limits")["summary"]["ready"], "the task is ready")
    else:
        cluster.until(lambda: "limit cpu" in cli("workload", "explain", "limits").out, "the nodes are rejected")
    return {
        "has_cgroups": has_cgroups,
        "spec": cli.json("workload", "get", "limits")["record"]["spec"],
        "exec": cli("workload", "exec", "limits", "--", *INSIDE),
    }


def explain(cli: CommandLine, name: str) -> Answer | None:
    answer = cli("workload", "explain", name)
    return answer if "agent" in answer.out else None


def breaks_of(before: Mapping[str, Recorded], after: Answers) -> Iterator[str]:
    for words in after.keys() - before.keys():
        yield f"`{words}` is not recorded: see recorded_answers.py"
    for words, old in before.items():
        new = after[words]
        if old.code != new.code and words != OF_RELEASES:
            yield f"`{words}` ended with {old.code}, now {new.code}: {new.errors}"
        else:
            found = breaks_of_answer(old.json, new.json, passing=words.startswith((*MOMENTARY, OF_RELEASES)))
            yield from (f"`{words}`: {line}" for line in found)


def none_of(breaks: Iterable[str]) -> None:
    """Fail with a line for every break."""
    if found := list(breaks):
        pytest.fail("\n".join(["what programs rely on has changed:", *found[:TOLD_MAX]]), pytrace=False)


def test_the_old_command_line_is_answered_as_before(both: Both) -> None:
    none_of(breaks_of(both.before.commands, both.to_old.commands))


def test_the_old_command_line_changes_every_example_as_before(both: Both) -> None:
    none_of(breaks_of(both.before.changes, both.to_old.changes))


def test_todays_command_line_answers_as_the_old_one_did(both: Both) -> None:
    none_of(breaks_of(both.before.commands, both.to_new.commands))


def test_todays_command_line_changes_every_example_as_the_old_one_did(both: Both) -> None:
    none_of(breaks_of(both.before.changes, both.to_new.changes))


def test_http_answers_have_the_same_status_and_fields(both: Both) -> None:
    none_of(breaks_of_answer(both.before.http, both.to_new.http, passing=True))


def test_every_old_path_parameter_and_schema_is_in_the_document(both: Both, released: Path) -> None:
    document = ask_release(released, DOCUMENT)
    assert len(document["paths"]) > 50
    none_of(breaks_of_shape(without_words(document), without_words(both.to_new.document)))


DOCUMENT = "import runpy; runpy.run_module('cloudless.coordinator.httpapi.openapi', run_name='__main__')"
"""Prints the document that coordinators serve."""


def without_words(value: Any) -> Any:
    """Return a document without its descriptions, which may be reworded."""
    if isinstance(value, dict):
        return {key: without_words(one) for key, one in value.items() if key != "description"}
    return [without_words(one) for one in value] if isinstance(value, list) else value


def test_a_task_is_kept_off_an_old_agent_that_would_overlook_a_field_and_it_is_said_why(both: Both) -> None:
    assert "cannot read newer manifest fields (this feature requires a newer agent)" in both.newer.out


def test_the_doctor_names_the_old_agents_that_leave_defaults_out(both: Both) -> None:
    (found,) = [one for one in both.doctor.json["findings"] if one["code"] == "defaults-left-out"]
    assert found["evidence"] == ["agent-1: 0.1.0", "agent-2: 0.1.0"]


def test_the_old_command_line_sets_limits_and_the_task_runs_only_with_cgroups(both: Both) -> None:
    assert both.limits["spec"]["limits"] == {"cpuMillicores": 500, "memoryMb": 64, "pids": 32}
    assert both.limits["exec"].out == ("limits\n" if both.limits["has_cgroups"] else "")


def test_every_old_metric_is_scraped_with_its_labels(both: Both) -> None:
    none_of(breaks_of_shape(both.before.metrics, both.to_new.metrics))


# --- without a cluster ---

COMMANDS = """
import importlib.util, json
from cloudless.cli.main import cli
spec = importlib.util.spec_from_file_location("describing", {path!r})
describing = importlib.util.module_from_spec(spec)
spec.loader.exec_module(describing)
print(json.dumps(describing.describe_commands(cli)))
"""
SETTINGS = """
import json
from cloudless.settings import known_settings
print(json.dumps(sorted(known_settings())))
"""
MESSAGES = """
import importlib, json, pkgutil
import cloudless.rpc
from google.protobuf.json_format import MessageToDict
from google.protobuf.descriptor_pb2 import FileDescriptorProto

def by_name(told):
    if isinstance(told, dict):
        return {key: by_name(value) for key, value in told.items() if key not in ("jsonName", "oneofIndex", "options")}
    if isinstance(told, list) and told and isinstance(told[0], dict) and "name" in told[0]:
        return {one["name"]: by_name(one) for one in told}
    return told

found = {}
for module in pkgutil.walk_packages(cloudless.rpc.__path__, "cloudless.rpc."):
    if module.name.endswith("_pb2"):
        file = FileDescriptorProto()
        importlib.import_module(module.name).DESCRIPTOR.CopyToProto(file)
        told = by_name(MessageToDict(file))
        for kind in ("messageType", "enumType", "service"):
            found.setdefault(file.package + " " + kind, {}).update(told.get(kind, {}))
print(json.dumps(found))
"""


def test_every_old_command_is_known_by_every_word_for_it_with_all_its_options(released: Path) -> None:
    path = str(Path(__file__).with_name("broken_promises.py"))
    known = ask_release(released, COMMANDS.format(path=path))
    assert {"cluster hygiene", "cluster found", "wl ls", "wl rm"} <= known.keys()
    none_of(breaks_of_commands(known, program))


def test_every_old_setting_is_accepted(released: Path) -> None:
    names = ask_release(released, SETTINGS)
    assert len(names) > 50
    assert not find_unknown_settings(dict.fromkeys(names, "1"))


def test_every_old_method_message_field_and_enum_value_is_what_it_was(released: Path) -> None:
    before = ask_release(released, MESSAGES)
    assert len(before["cloudless.rpc.v1 messageType"]) > 100
    none_of(breaks_of_shape(before, ask_release(ROOT, MESSAGES)))
