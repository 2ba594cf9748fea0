"""Code generation rejects a missing or inconsistent RPC declaration, and keeps the options out of the runtime."""

import runpy
import shutil
from importlib import resources

import pytest
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from grpc_tools import protoc

from cloudless.coordinator.api.grpc_services import SERVICES
from generators.rpc.__main__ import main
from tests.architecture.tree import ROOT

PROTO = """
syntax = "proto3";
package cloudless.rpc.v1;
import "cloudless/rpc/v1/options.proto";
service ShelfService {
  option (component) = "shelves";
  rpc GetShelf(Shelf) returns (Shelf) { %s }
}
message Shelf { string name = 1; }
"""
ACCESS = "option (access) = {role: VIEWER, namespaces: SHARED};"
RETRY = "option (retry) = {idempotent: true};"


@pytest.fixture
def generate(tmp_path):
    def generate(options):
        directory = tmp_path / "protos/cloudless/rpc/v1"
        directory.mkdir(parents=True)
        shutil.copy(ROOT / "protos/cloudless/rpc/v1/options.proto", directory)
        (directory / "shelf.proto").write_text(PROTO % options)
        includes = [f"-I{tmp_path / 'protos'}", f"-I{resources.files('grpc_tools') / '_proto'}", "--include_imports"]
        output = tmp_path / "protos.bin"
        assert not protoc.main(["protoc", *includes, f"--descriptor_set_out={output}", str(directory / "shelf.proto")])
        return main(output, tmp_path / "out")

    return generate


@pytest.mark.parametrize(
    ("options", "problem"),
    [
        ("", "ShelfService/GetShelf: option (access) is required"),
        ("option (access) = {before_state: true};", "needs `role`, `machines` or `unauthenticated`"),
        (ACCESS, "option (retry) with the field `idempotent` is required"),
        (ACCESS + "option (retry) = {attempt_s: 3};", "option (retry) with the field `idempotent` is required"),
        ("option (access) = {machines: [AGENT]};" + RETRY, "option (retry) has no effect"),
        ("option (access) = {role: VIEWER};" + RETRY, "`role` and `namespaces` must be set together"),
        ("option (access) = {unauthenticated: true, machines: [AGENT]};" + RETRY, "cannot be combined"),
        ("option (access) = {role: VIEWER, namespaces: FIELD_OR_ALL};" + RETRY, "request field `namespace`"),
        ("option (access) = {machines: [AGENT], own_id: NODE_ID};", "request field `node_id`"),
        (
            "option (access) = {role: VIEWER, namespaces: TASK_LOGS, machines: [AGENT], own_id: AGENT_SESSION};",
            "`own_id` can be combined only with",
        ),
        (ACCESS + RETRY + 'option (http) = {get: "/shelves/{id}"};', "unknown request field `id`"),
        (ACCESS + RETRY + 'option (http) = {get: "/shelves", etag: "name.x"};', "unknown response field `name.x`"),
        (ACCESS + RETRY + 'option (http) = {get: "shelves"};', "starts with a slash"),
        (ACCESS + RETRY + 2 * 'option (http) = {get: "/shelves"};', "GET /shelves is declared more than once"),
        (ACCESS + RETRY + "option (conditional) = true;", "`WriteOptions options`"),
    ],
)
def test_an_invalid_declaration_fails_generation(generate, tmp_path, capsys, options, problem):
    assert generate(options) == 1
    assert problem in capsys.readouterr().err
    assert not (tmp_path / "out").exists()


def test_a_declaration_becomes_table_entries(generate, tmp_path):
    route = 'option (http) = {get: "/shelves/top", fixed: ["name=top"]};'
    assert generate(ACCESS + route + "option (retry) = {idempotent: false, attempt_s: 5};") == 0
    package = tmp_path / "out/cloudless"
    method = runpy.run_path(package / "client/transport/rpc_catalog.py")["GET_SHELF"]
    assert (method.name, method.proto_file, method.repeatable, method.attempt_s) == (
        "ShelfService/GetShelf", "shelf", False, 5.0
    )  # fmt: skip
    (entry,) = runpy.run_path(package / "coordinator/httpapi/route_table.py")["TABLE"]
    assert (entry.verb, entry.path, entry.fixed) == ("GET", "/shelves/top", {"name": "top"})
    assert '"shelves": shelf_pb2.' in (package / "coordinator/api/grpc_services.py").read_text()


@pytest.mark.parametrize("component", SERVICES)
def test_the_runtime_descriptors_have_no_options(component):
    file = FileDescriptorProto.FromString(SERVICES[component].file.serialized_pb)
    assert all(name.startswith("cloudless/") and not name.endswith("/options.proto") for name in file.dependency)
    assert not any(method.HasField("options") for service in file.service for method in service.method)
