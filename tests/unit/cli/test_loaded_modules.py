"""Check which modules the CLI loads for help, completion and everyday commands, when signed in over TLS."""

import asyncio
import json
import os
import re
import subprocess
import sys
import typing
from functools import partial

import pytest

from cloudless.adapters.grpc.server import GrpcServer
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.client.identity.contexts import Context, ContextConfig, ContextFile
from cloudless.client.transport import rpc_catalog
from cloudless.coordinator.identity.authorizer import Authorizer
from cloudless.core.identity.identity_uri import IdentityKind
from cloudless.core.model import Role
from cloudless.rpc.v1 import cluster_pb2, event_pb2, identity_pb2, node_pb2, secret_pb2, volume_pb2, workload_pb2
from tests.architecture.tree import ROOT
from tests.harness.builders import TestCluster
from tests.unit.cli.scripted_coordinator import METHODS
from tests.unit.coordinator.identity.authorizer_fixtures import build, enrol

EVERYDAY = [
    "workload list", "workload list -o json", "workload list -o wide", "workload get web", "workload apply -f web.yaml",
    "workload scale web 2 --wait", "workload delete web --no-wait", "workload explain web", "workload logs web",
    "workload rollout status web", "node list", "node get n1", "node describe n1", "node label n1 a=b",
    "node cordon n1", "task list", "task get t1", "task logs t1", "volume list", "volume get data", "secret list",
    "secret set key -f web.yaml", "secret delete key", "config list", "config set conf -f web.yaml", "namespace list",
    "events", "cluster status", "compose -p shop ps", "compose ls",
]  # fmt: skip
SERVER_CODE = {
    "cloudless.agent", "cloudless.coordinator", "cloudless.offline", "cloudless.etcd", "cloudless.adapters.etcd",
    "cloudless.adapters.docker", "cloudless.adapters.http", "cloudless.adapters.grpc.server",
}  # fmt: skip
HEAVY_LIBRARIES = {"acme", "aiohttp", "apprise", "authlib", "boto3", "dns", "docker", "opentelemetry", "oras"}
CONNECTION_LIBRARIES = {"cryptography", "google.protobuf", "grpc"}
MODEL = "cloudless.core.model"
"""Creating the classes of the model takes about as long as the rest of `ps`."""

RUN_ALL = """
import json, os, sys
commands, known, report = json.loads(sys.argv[1]), set(sys.modules), {}
from cloudless.cli.main import cli
for command in commands:
    if command.endswith(" "):
        words = "cloudless " + command
        os.environ.update(_CLOUDLESS_COMPLETE="bash_complete", COMP_WORDS=words, COMP_CWORD=str(len(words.split())))
    try:
        cli.main(args=command.split(), prog_name="cloudless")
    except SystemExit as ended:
        report[command] = [ended.code, sorted(set(sys.modules) - known)]
    known = set(sys.modules)
with open("report.json", "w") as file:
    json.dump(report, file)
"""


def answer_to(method):
    """Return an answer in which every list has one entry, so that tables are printed."""
    answer = METHODS[f"/{method.containing_service.full_name}/{method.name}"].response()
    for field in answer.DESCRIPTOR.fields:
        if field.is_repeated and field.message_type and not field.message_type.GetOptions().map_entry:
            getattr(answer, field.name).add()
    if method.name == "FindRisks":
        answer.Clear()
    if method.name == "GetRollout":
        answer.outcome.state, answer.outcome.generation = "succeeded", 1
    return answer


async def answer_once(method, request, context):
    return answer_to(method)


async def answer_nothing(request, context):
    for answer in ():
        yield answer


def resolve(service, name):
    method = service.methods_by_name[name]
    return answer_nothing if method.server_streaming else partial(answer_once, method)


@pytest.fixture
async def run_all(tmp_path):
    """Run commands one after the other in a new process; return the modules that each was the first to load."""
    cluster, ann = TestCluster(), build(IdentityKind.PERSON, "ann")
    enrol(cluster, ann, Role.ADMIN)
    own = build(IdentityKind.COORDINATOR, "c1")
    server = GrpcServer(
        "127.0.0.1:0", "c1", credentials=lambda: own, authorizer=Authorizer(lambda: cluster.machine, lambda: "ours")
    )
    for generated in (cluster_pb2, event_pb2, identity_pb2, node_pb2, secret_pb2, volume_pb2, workload_pb2):
        for service in generated.DESCRIPTOR.services_by_name.values():
            server.add(service, partial(resolve, service))
    file = ContextFile(tmp_path)
    IdentityDir(file.identity_path("prod")).store(ann)
    context = Context(name="prod", coordinators=(f"127.0.0.1:{await server.start()}",), cluster_id="ours")
    file.save(ContextConfig().with_context(context, current=True))
    (tmp_path / "web.yaml").write_text("kind: Workload\n")
    environment = {name: value for name, value in os.environ.items() if not name.startswith("CLOUDLESS_")}
    environment |= {"CLOUDLESS_CONFIG": str(tmp_path), "PYTHONPATH": str(ROOT)}

    async def run(commands):
        arguments = (sys.executable, "-c", RUN_ALL, json.dumps(commands))
        process = await asyncio.create_subprocess_exec(*arguments, cwd=tmp_path, env=environment)
        assert await process.wait() == 0
        report = json.loads((tmp_path / "report.json").read_text())
        assert {command: code for command, (code, _) in report.items() if code} == {}
        return {command: loaded for command, (_, loaded) in report.items()}

    yield run
    await server.stop(0)


def select_modules(loaded, unwanted):
    return {command: unwanted & set(names) for command, names in loaded.items() if unwanted & set(names)}


async def test_help_and_the_completion_of_commands_load_no_connection_library(run_all):
    groups = ["", "workload ", "node ", "compose ", "volume "]
    loaded = await run_all([*(f"{group}--help" for group in groups), *(group or " " for group in groups)])
    assert select_modules(loaded, SERVER_CODE | HEAVY_LIBRARIES | CONNECTION_LIBRARIES) == {}


@pytest.mark.extended
async def test_everyday_commands_and_the_completion_of_names_load_no_server_code_and_no_heavy_library(run_all):
    loaded = await run_all([*EVERYDAY, "workload get "])
    assert select_modules(loaded, SERVER_CODE | HEAVY_LIBRARIES) == {}


@pytest.mark.extended
async def test_the_quick_commands_do_not_load_the_model(run_all):
    loaded = await run_all(["ps -p shop", "status"])
    assert select_modules(loaded, {MODEL}) == {}


@pytest.mark.extended
def test_the_library_and_the_other_quick_commands_do_not_import_the_model():
    modules = (
        "client.api.exports", "cli.compose.logs", "client.compose.project_loader", "cli.interaction.exec",
        "client.compose.identity.project_name_conflicts", "client.compose.service_tasks.copy_selection",
        "client.operations.file_copy.transfer", "cli.output.volume_backup_views",
        "client.operations.backups.volumes.backups",
    )  # fmt: skip
    imports = "".join(f"import cloudless.{module}\n" for module in modules)
    subprocess.run([sys.executable, "-c", f"{imports}import sys\nassert {MODEL!r} not in sys.modules"], check=True)


def test_lazy_imports_defer_our_modules_but_not_the_dependencies_of_messages():
    program = """
import sys
from cloudless.cli.lazy_imports import enable_lazy_imports
enable_lazy_imports()
import cloudless.client.compose.observation as observation
assert observation.__name__ and ("cloudless.core.model" in sys.modules) == (sys.version_info < (3, 15))
assert observation.Workload().record.name == ""
"""
    subprocess.run([sys.executable, "-c", program], check=True)


def test_each_method_loads_the_messages_that_its_annotation_names():
    package = sys.modules["cloudless.rpc.v1"]
    loaded = {
        name: (one.request, one.response)
        for name, one in vars(rpc_catalog).items()
        if isinstance(one, rpc_catalog.Method)
    }
    source = (ROOT / "cloudless/client/transport/rpc_catalog.py").read_text()
    aliases = {module: getattr(package, module) for module in re.findall(r"import (\w+_pb2)", source)}
    annotated = typing.get_type_hints(rpc_catalog, localns=aliases)
    assert {name: typing.get_args(hint) for name, hint in annotated.items()} == loaded
