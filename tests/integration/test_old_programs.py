"""A program that follows the manual of the latest release keeps working, apart from the breaks in the changelog.

The names are compared without a cluster. For the output, one cluster is queried before and after the upgrade of its
coordinator, and the exit codes and the keys and types of the JSON documents are compared.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from prometheus_client.parser import text_string_to_metric_families

from cloudless.cli.main import cli as program
from cloudless.core.monitoring.doctor.finding_catalog import KINDS
from cloudless.settings import find_unknown_settings
from tests.architecture.public_api import describe_public_api
from tests.architecture.tree import ROOT
from tests.integration.broken_promises import (
    DOCUMENTED_ALIASES,
    breaks_of_answer,
    breaks_of_commands,
    breaks_of_python_api,
    breaks_of_shape,
)
from tests.integration.cluster import LocalCluster, manifest_of
from tests.integration.cluster_spec import ClusterSpec, declare_cluster, start_cluster
from tests.integration.earlier_release import LATEST_RELEASE, CommandLine, ask_release, read_file, unpack_shared
from tests.integration.http_caller import HttpCaller

pytestmark = pytest.mark.integration

COMMAND_BREAKS = {
    "`cloudless workload apply` has no --new-defaults any more",
    "`cloudless workload plan` has no --new-defaults any more",
}
"""The breaks that the changelog lists. Each release starts with empty sets."""
FINDING_BREAKS = {"older-defaults", "defaults-left-out"}
INTERNAL_FIELD_BREAKS = {
    " cloudless.rpc.v1 messageType CoordinatorList field addresses is gone",
    " cloudless.rpc.v1 messageType FindStoredLayersRequest field without_zstd is gone",
    " cloudless.rpc.v1 messageType Welcome field coordinator_addresses is gone",
}
"""Fields between coordinators and agents that the release does not need. Their numbers are reserved."""
UNDOCUMENTED_HTTP_BREAKS = {"./v1/coordinator.status 200.settings.founding_file is gone"}

COORDINATOR, AGENT = "coordinator-1", "agent-1"
QUERIES = """
workload list|workload get web|workload describe web|workload history web|workload endpoints web|workload explain web
workload rollout status web|task list|node list|node get agent-1|node describe agent-1|node top|secret list|config list
volume list|namespace list|image list|folder list|ingress list|network get|registry list|notify list|credential list
backup list|backup target list|status|cluster members|cluster leader|cluster digest|cluster maintenance status
cluster autopilot get|cluster scheduler get|cluster snapshot list|cluster snapshot schedule|token list --all
identity list|ca status|ca key|whoami|version --cluster|events|workload get absent|node get absent
workload list --no-such-option
"""
CHANGES = """
secret set password --file {manifest}|config set page --file {manifest}|workload apply -f {manifest} --wait
workload plan -f {manifest}|workload scale job 2|node label agent-1 tier=gold|node cordon agent-1|node uncordon agent-1
workload delete job --yes|secret delete password --yes|config delete page --yes
"""
PATHS = """
/v1/whoami|/v1/cluster/status|/v1/coordinator|/v1/members|/v1/nodes|/v1/nodes/agent-1|/v1/workloads|/v1/tasks
/v1/workloads/default/web|/v1/workloads/default/web/rollout|/v1/tasks/absent|/v1/events|/v1/identities|/v1/ca|/healthz
"""


def split(text: str) -> list[str]:
    return text.strip().replace("\n", "|").split("|")


def assert_only(breaks: Iterable[str], expected: Iterable[str] = ()) -> None:
    assert sorted(set(breaks)) == sorted(expected)


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return unpack_shared(tmp_path_factory, LATEST_RELEASE)


# --- with a cluster ---


@dataclass
class Outputs:
    """The output of the release, and of the upgraded coordinator with the old and the new CLI. The agent stays old."""

    commands: dict[str, Any]
    old_cli_commands: dict[str, Any]
    new_cli_commands: dict[str, Any]
    http: tuple[dict[str, Any], dict[str, Any]]
    metrics: tuple[dict[str, Any], dict[str, Any]]


@pytest.fixture(scope="module")
def outputs(tmp_path_factory: pytest.TempPathFactory, released: Path) -> Outputs:
    spec = ClusterSpec(coordinators=1, agents=(AGENT,), tls=True)
    with declare_cluster(spec, tmp_path_factory.mktemp("cluster")) as cluster:
        for process in cluster.processes.values():
            process.tree = released
        start_cluster(cluster)
        cluster.apply(manifest_of("web"))
        commands, http, metrics = run_commands(cluster, released), call_http(cluster), scrape_metrics(cluster)
        cluster.stop(COORDINATOR)
        cluster.processes[COORDINATOR].tree = ROOT
        cluster.start(COORDINATOR)
        cluster.wait_ready()
        return Outputs(
            commands,
            run_commands(cluster, released),
            run_commands(cluster, ROOT),
            (http, call_http(cluster)),
            (metrics, scrape_metrics(cluster)),
        )


def run_commands(cluster: LocalCluster, tree: Path) -> dict[str, Any]:
    """Return the output of each command under its exit code. The changes undo each other."""
    manifest = cluster.root / "job.yaml"
    manifest.write_text(manifest_of("job", rollout={"minReady": "0s"}))
    settings = {"COORDINATORS": ",".join(cluster.api_addresses()), **cluster.trust.cli_settings()}
    results = {}
    with closing(CommandLine(tree, settings)) as cli:
        cli.output("workload", "rollout", "status", "web", "--wait")
        for command in (*split(QUERIES), *split(CHANGES)):
            answer = cli(*command.format(manifest=manifest).split(), "-o", "json")
            assert answer.code in (0, 1) or "absent" in command or "no-such" in command, f"{command}: {answer.errors}"
            results[command] = {f"exit code {answer.code}": answer.json}
        cluster.until(lambda: len(cli.json("workload", "list")) == 1, "the deletion has finished")
    return results


def call_http(cluster: LocalCluster) -> dict[str, Any]:
    caller = HttpCaller(cluster.processes[COORDINATOR].address("http"), cluster.trust.web())
    responses = {path: caller.ask("GET", path, None) for path in split(PATHS)}
    return {path: {f"status {response.status}": response.json} for path, response in responses.items()}


def scrape_metrics(cluster: LocalCluster) -> dict[str, Any]:
    families = text_string_to_metric_families(cluster.metrics_text(COORDINATOR))
    return {
        sample.name: {"type": family.type, "labels": sorted(sample.labels)}
        for family in families
        for sample in family.samples
    }


def test_the_old_cli_prints_the_same_json_for_the_new_coordinator(outputs: Outputs) -> None:
    assert_only(breaks_of_answer(outputs.commands, outputs.old_cli_commands))


def test_the_new_cli_prints_the_same_json(outputs: Outputs) -> None:
    assert_only(breaks_of_answer(outputs.commands, outputs.new_cli_commands))


def test_http_responses_have_the_same_status_and_fields(outputs: Outputs) -> None:
    assert_only(breaks_of_answer(*outputs.http), UNDOCUMENTED_HTTP_BREAKS)


def test_every_metric_of_a_coordinator_has_the_same_type_and_labels(outputs: Outputs) -> None:
    assert_only(breaks_of_shape(*outputs.metrics))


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
DOCUMENT = "import runpy; runpy.run_module('cloudless.coordinator.httpapi.openapi', run_name='__main__')"


def read_reference(page: str) -> str:
    return read_file(LATEST_RELEASE, f"docs/reference/{page}")


def select_documented(commands: dict[str, Any]) -> dict[str, Any]:
    """Drop the commands and options that the reference pages do not mention."""
    reference = read_reference("commands.md")
    headings = {"", *re.findall(r"^#+ (.+)$", reference, re.MULTILINE)}
    options = set(re.findall(r"(?<![\w-])--?\w[\w-]*", reference + read_reference("command-line.md")))

    def is_documented(words: str) -> bool:
        group, _, verb = words.rpartition(" ")
        return words in headings or any(f"{group} {name}" in headings for name in DOCUMENTED_ALIASES.get(verb, ()))

    return {
        words: {name: value for name, value in parameters.items() if name in options or not name.startswith("-")}
        for words, parameters in commands.items()
        if is_documented(words)
    }


def drop_descriptions(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: drop_descriptions(item) for key, item in value.items() if key != "description"}
    return [drop_descriptions(item) for item in value] if isinstance(value, list) else value


def test_every_documented_command_has_all_its_options(released: Path) -> None:
    path = str(Path(__file__).with_name("broken_promises.py"))
    documented = select_documented(ask_release(released, COMMANDS.format(path=path)))
    assert {"cluster upgrade", "workload ls", "compose up"} <= documented.keys()
    assert_only(breaks_of_commands(documented, program), COMMAND_BREAKS)


@pytest.mark.usefixtures("released")
def test_the_python_api_has_only_gained_names_and_optional_arguments() -> None:
    released_api = read_file(LATEST_RELEASE, "tests/architecture/public_api.txt").splitlines()
    assert_only(breaks_of_python_api(released_api, describe_public_api()))


@pytest.mark.usefixtures("released")
def test_every_documented_finding_still_exists() -> None:
    released_findings = set(re.findall(r"\(ID `([\w-]+)`", read_reference("doctor.md")))
    assert "version-skew" in released_findings
    assert_only(released_findings - KINDS.keys(), FINDING_BREAKS)


def test_every_setting_is_accepted(released: Path) -> None:
    names = ask_release(released, SETTINGS)
    assert len(names) > 50
    assert not find_unknown_settings(dict.fromkeys(names, "1"))


def test_every_http_path_parameter_and_schema_is_unchanged(released: Path) -> None:
    before, after = (drop_descriptions(ask_release(tree, DOCUMENT)) for tree in (released, ROOT))
    assert len(before["paths"]) > 50
    assert_only(breaks_of_shape(before, after))


def test_every_method_message_field_and_enum_value_is_unchanged(released: Path) -> None:
    before = ask_release(released, MESSAGES)
    assert len(before["cloudless.rpc.v1 messageType"]) > 100
    assert_only(breaks_of_shape(before, ask_release(ROOT, MESSAGES)), INTERNAL_FIELD_BREAKS)
