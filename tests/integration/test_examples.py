"""Every example is applied on a live cluster and does what it is there to show.

What an example sets and this version does not honour yet is refused by name, exactly that: by the table of the manifest
itself, so that an example is run from the day on which nothing of it stands there any more.
"""

from __future__ import annotations

import socket
import ssl
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from cloudless.adapters.yaml_documents import load_documents
from cloudless.client.operations.artifacts.artifact_push import push_folder
from cloudless.client.transport.rpc_catalog import DELETE_WORKLOAD, GET_WORKLOAD, LIST_NODES, LIST_TASKS, SET_CONFIG
from cloudless.core.manifest.spec import read_spec
from cloudless.core.manifest.unsupported_fields import reject_unsupported
from cloudless.core.model import ExecutorKind, WorkloadMode, WorkloadSpec
from cloudless.core.scheduling.required_features import needed_features
from cloudless.core.tasks.network_drives import MOUNT
from cloudless.core.text.field_reader import Fields, FieldViolations
from cloudless.errors import InvalidSpec, NotFound
from cloudless.rpc.v1.node_pb2 import ListNodesRequest
from cloudless.rpc.v1.secret_pb2 import SetConfigRequest
from cloudless.rpc.v1.workload_pb2 import DeleteWorkloadRequest, GetWorkloadRequest, ListTasksRequest, Workload
from tests.architecture.tree import ROOT
from tests.docker_engine import IMAGE, DockerDaemon
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import LocalCluster
from tests.integration.cluster_spec import AGENTS, STANDARD, ClusterSpec, with_cluster

pytestmark = pytest.mark.integration

EXAMPLES = sorted(path for path in (ROOT / "examples").glob("*.yaml") if path.stem not in ("secrets", "ingress"))
"""Secrets need certificates: `test_tls` applies that one. Ingress needs a proxy, and has its test below."""
EXAMPLE_IMAGE = ("busybox", "1.36")
WITH_DOCKER = replace(STANDARD, docker=True)
EXAMPLES_LEAST = 10
RUNS_S = 60.0
STORED = {"config": ("app.conf", b"workers = 4\n")}
"""Configuration files that an example wants to be stored first."""


@dataclass(frozen=True)
class Document:
    """One workload of an example, and the fields by which this version refuses it."""

    namespace: str
    name: str
    spec: WorkloadSpec
    refused: tuple[str, ...]


def documents(path: Path) -> list[Document]:
    found = []
    for document in load_documents(path.read_text(encoding="utf-8")):
        problems, refused = FieldViolations(), FieldViolations()
        spec = read_spec(Fields(document["spec"], "spec", problems))  # type: ignore[index, call-overload]
        assert not problems.found()
        reject_unsupported(spec, refused)
        metadata = document["metadata"]  # type: ignore[index, call-overload]
        fields = tuple(problem.field for problem in refused.found())
        found.append(Document(metadata.get("namespace", "default"), metadata["name"], spec, fields))
    return found


def needs_engine(path: Path) -> bool:
    return any(document.spec.executor is ExecutorKind.DOCKER for document in documents(path))


@pytest.fixture
def example_image(example: Path, request: pytest.FixtureRequest) -> None:
    if needs_engine(example):
        daemon: DockerDaemon = request.getfixturevalue("docker_daemon")
        daemon.client().tag(IMAGE, *EXAMPLE_IMAGE)


def to_parameter(example: Path) -> object:
    return pytest.param(
        example, id=example.stem, marks=with_cluster(WITH_DOCKER if needs_engine(example) else STANDARD)
    )


def why_unable(cluster: LocalCluster, document: Document) -> list[str]:
    """Return why no node of this machine can keep what the example promises its tasks."""
    nodes = cluster.call(LIST_NODES, ListNodesRequest()).nodes
    if document.spec.requests.gpus > max(node.info.capacity.gpus for node in nodes):
        return ["there is no GPU here"]
    able = {ability for node in nodes for ability in node.info.capabilities}
    if drives := [one for one in needed_features(document.spec) if one.startswith(MOUNT) and one not in able]:
        return [f"there is no {drives[0]} here"]
    return [
        nodes[0].info.unable[ability]
        for ability in needed_features(document.spec)
        if all(ability in node.info.unable for node in nodes)
    ]


def find(cluster: LocalCluster, document: Document) -> Workload | None:
    try:
        request = GetWorkloadRequest(namespace=document.namespace, name=document.name)
        return cluster.call(GET_WORKLOAD, request).workload
    except NotFound:
        return None


# The examples that need an engine run last, so that they share a cluster.
@pytest.mark.parametrize("example", [to_parameter(path) for path in sorted(EXAMPLES, key=needs_engine)])
@pytest.mark.usefixtures("example_image")
def test_an_example_runs_or_is_refused_by_just_what_is_not_honoured_yet(example: Path, cluster: LocalCluster) -> None:
    wanted = documents(example)
    text = example.read_text(encoding="utf-8")
    refused = [field for document in wanted for field in document.refused]
    if refused:
        with pytest.raises(InvalidSpec) as error:
            cluster.apply(text)
        said = [problem.field for problem in error.value.problems]
        assert len(said) == len(refused)
        assert all(name.endswith(field) for name, field in zip(sorted(said), sorted(refused), strict=True)), said
        assert all(find(cluster, document) is None for document in wanted), "all documents or none"
        return
    if unable := [why for document in wanted for why in why_unable(cluster, document)]:
        pytest.skip(unable[0])
    name, content = STORED.get(example.stem, ("", b""))
    if name:
        cluster.call(SET_CONFIG, SetConfigRequest(name=name, value=content))
    for folder in {volume.folder for document in wanted for volume in document.spec.volumes if volume.folder}:
        push_folder(cluster.client(), "default", folder, example)
    try:
        cluster.apply(text)
        for document in wanted:
            cluster.until(lambda: _is_well(find(cluster, document)), f"{document.name} runs")  # noqa: B023
            assert _count(cluster, document) == _replicas(document)
        assert not cluster.apply(text).results[0].changed_fields, "applied again it changes nothing"
    finally:
        for document in wanted:
            cluster.call(DELETE_WORKLOAD, DeleteWorkloadRequest(namespace=document.namespace, name=document.name))
        for document in wanted:
            cluster.until(lambda: find(cluster, document) is None, f"{document.name} is gone")  # noqa: B023


@with_cluster(WITH_DOCKER)
def test_a_container_reaches_the_workload_of_the_guide_to_names(cluster: LocalCluster, tmp_path: Path) -> None:
    section = (ROOT / "docs/guides/networking.md").read_text(encoding="utf-8").partition("### DNS names\n")[2]
    db = section.split("```yaml\n")[1].partition("```")[0]
    stand_in = f"image: {IMAGE}\n  stopGrace: 1s\n  command: [httpd, -f, -p, '5432', -h, /etc]"
    fetch = "for n in db postgres db.shop.cloudless; do until wget -O- $n:5432/mark; do sleep 0.1; done; done"
    rest = "restartPolicy: {policy: NEVER}, dns: {servers: [127.0.0.1]}"  # no miss goes to this machine's resolver
    web = f"{{image: '{IMAGE}', command: [sh, -c, '{fetch}'], {rest}}}"
    text = db.replace("image: postgres:17", stand_in)
    text += f"---\napiVersion: cloudless/v1\nkind: Workload\nmetadata: {{name: web, namespace: shop}}\nspec: {web}\n"
    (tmp_path / "both.yaml").write_text(text)
    both = documents(tmp_path / "both.yaml")
    cluster.apply(text)
    try:
        cluster.until(lambda: find(cluster, both[1]).summary.state == "COMPLETED", "web has reached db")
    finally:
        for document in both:
            cluster.call(DELETE_WORKLOAD, DeleteWorkloadRequest(namespace=document.namespace, name=document.name))
        cluster.until(lambda: not any(find(cluster, document) for document in both), "both are gone")


@with_cluster(ClusterSpec(proxy=True))
def test_the_ingress_example_answers_at_the_url_that_apply_prints(cluster: LocalCluster) -> None:
    agent = cluster.processes["agent-1"]
    https_port = agent.ports["https"]
    must(run_cli(cluster, "node", "label", agent.name, "edge=true"))
    must(run_cli(cluster, "network", "set", "--proxy-labels", "edge=true"))
    url = f"https://hello.localhost:{https_port}"

    try:
        must(run_cli(cluster, "workload", "apply", "-f", "example:ingress", "--no-wait"))
        cluster.until(lambda: "READY" in run_cli(cluster, "ingress", "list").text, "the route is ready")
        assert url in must(run_cli(cluster, "workload", "apply", "-f", "example:ingress", "--wait"))
        trust = ssl.create_default_context(cadata=must(run_cli(cluster, "certificate", "root")))
        cluster.until(lambda: _greets(agent.host, https_port, trust), "the proxy answers")
        assert "accepts connections" in must(run_cli(cluster, "ingress", "explain", url))
        must(run_cli(cluster, "workload", "scale", "ingress", "0", "--wait"))
        said = run_cli(cluster, "ingress", "explain", url)
        assert (said.code, "no task is ready" in said.text) == (1, True)
    finally:
        must(run_cli(cluster, "workload", "delete", "ingress", "--wait"))


def _greets(host: str, port: int, trust: ssl.SSLContext) -> bool:
    with (
        suppress(OSError),  # the proxy gets its certificate a moment after the cluster
        socket.create_connection((host, port), RUNS_S) as plain,
        trust.wrap_socket(plain, server_hostname="hello.localhost") as secure,
        secure.makefile("rb") as answer,
    ):
        secure.sendall(b"GET / HTTP/1.0\r\nHost: hello.localhost\r\n\r\n")
        return answer.read().endswith(b"hello\n")
    return False


def _is_well(workload: Workload | None) -> bool:
    return workload is not None and workload.summary.state in ("RUNNING", "COMPLETED")


def _count(cluster: LocalCluster, document: Document) -> int:
    """Return how many tasks of it run or are done."""
    request = ListTasksRequest(namespace=document.namespace, workload=document.name, all=True)
    states = [task.state for task in cluster.call(LIST_TASKS, request).tasks]
    return sum(state in ("RUNNING", "COMPLETED") for state in states)


def _replicas(document: Document) -> int:
    return len(AGENTS) if document.spec.mode is WorkloadMode.PER_NODE else document.spec.replicas


def test_every_feature_has_an_example_that_starts_with_a_description() -> None:
    assert len(EXAMPLES) >= EXAMPLES_LEAST
    for path in EXAMPLES:
        lines = path.read_text(encoding="utf-8").splitlines()
        assert all(line.startswith("# ") for line in lines[:1]), path.name
        assert lines[1].startswith("#"), path.name
        assert max(map(len, lines)) <= 120, path.name
    specs = {path.stem: documents(path) for path in EXAMPLES}
    assert any(len(found) > 1 for found in specs.values()), "one of several documents"
    assert any("max_surge" in path.read_text(encoding="utf-8") for path in EXAMPLES), "one in the other spelling"
