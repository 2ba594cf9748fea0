"""The setup that `test_uploads` shares with other test modules."""

import os
from concurrent.futures import ThreadPoolExecutor

import grpc
import pytest

from cloudless.client.transport import rpc_catalog
from cloudless.client.transport.sync_client import Client
from cloudless.errors import NotFound
from cloudless.rpc.v1 import artifact_pb2, volume_pb2
from tests.unit.cli.scripted_coordinator import to_status


def receive_push(requests, context):
    begin = next(requests).begin
    yield artifact_pb2.PushArtifactResponse(accepted={"node_id": "n1"})
    next(requests)  # the file index
    yield artifact_pb2.PushArtifactResponse(missing={"positions": [0]})
    list(requests)
    artifact = artifact_pb2.Artifact(kind=begin.kind, name=begin.name, image_id=begin.image_id, node_ids=["n1"])
    yield artifact_pb2.PushArtifactResponse(pushed={"artifact": artifact})


def receive_import(requests, context):
    next(requests)
    yield volume_pb2.ImportVolumeResponse(node_id="n1")
    list(requests)
    yield volume_pb2.ImportVolumeResponse(node_id="n1", done=True)


class Receiver(grpc.GenericRpcHandler):
    """A coordinator that accepts every upload and has no config. All other RPCs return an empty response."""

    def service(self, details):
        for method, receive in ((rpc_catalog.PUSH_ARTIFACT, receive_push), (rpc_catalog.IMPORT_VOLUME, receive_import)):
            if details.method == method.path:
                codec = method.request.FromString, method.response.SerializeToString
                return grpc.stream_stream_rpc_method_handler(receive, *codec)
        if details.method == rpc_catalog.GET_CONFIG.path:
            status = to_status(NotFound("no such config"))
            return grpc.unary_unary_rpc_method_handler(lambda request, context: context.abort_with_status(status))
        return grpc.unary_unary_rpc_method_handler(lambda request, context: b"")


@pytest.fixture
def client():
    server = grpc.server(ThreadPoolExecutor(2), handlers=[Receiver()])
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    server.start()
    with Client([address]) as client:
        yield client
    server.stop(None).wait()


@pytest.fixture
def install_docker(tmp_path, monkeypatch):
    """Return a function that installs a fake `docker` program. Its argument is the shell code for `docker save`."""
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setattr("cloudless.client.operations.artifacts.image_push.BUILD_RESERVE_BYTES", 0)

    def install(save_script, size_bytes=1):
        inspect = f'case "$4" in *Size*) echo {size_bytes} ;; *) echo sha256:1 ;; esac'
        script = f'#!/bin/sh\ncase "$2" in\n  inspect) {inspect} ;;\n  save) {save_script} ;;\nesac\n'
        (tmp_path / "docker").write_text(script)
        (tmp_path / "docker").chmod(0o755)

    return install
