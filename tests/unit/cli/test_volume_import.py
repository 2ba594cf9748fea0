"""`volume import`: what it reports, sparse files, and Ctrl-C."""

import gzip
import io
import os
import signal
import subprocess
import sys
import tarfile
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import grpc
import pytest

from cloudless.adapters.host.untrusted_archive import extract
from cloudless.client.operations.volumes.tar_file_counter import ArchiveCounter
from cloudless.client.operations.volumes.volume_archive import CHUNK_BYTES, read_archive
from cloudless.client.transport.rpc_catalog import IMPORT_VOLUME
from cloudless.rpc.v1.volume_pb2 import ImportVolumeRequest, ImportVolumeResponse
from tests.unit.cli.commands_fixtures import run
from tests.waiting import DEADLINE_S

MIB = 1 << 20
SPARSE_BYTES = 40 * MIB


class Importer(grpc.GenericRpcHandler):
    """A coordinator that accepts every import. With `is_repeated`, it answers as for a request ID that it has seen."""

    def __init__(self):
        self.is_repeated = False
        self.has_data = threading.Event()
        self.server = grpc.server(ThreadPoolExecutor(2), handlers=[self])
        self.address = f"127.0.0.1:{self.server.add_insecure_port('127.0.0.1:0')}"
        self.server.start()

    def service(self, details):
        codec = ImportVolumeRequest.FromString, ImportVolumeResponse.SerializeToString
        return (
            grpc.stream_stream_rpc_method_handler(self.receive, *codec)
            if details.method == IMPORT_VOLUME.path
            else None
        )

    def receive(self, requests, context):
        next(requests)
        if not self.is_repeated:
            yield ImportVolumeResponse(node_id="n1")
            for _ in requests:
                self.has_data.set()
        yield ImportVolumeResponse(node_id="n1", done=True)


@pytest.fixture
def importer():
    importer = Importer()
    yield importer
    importer.server.stop(None).wait()


@pytest.fixture
def source(tmp_path):
    """A directory with a sparse file of 30 data regions, a file that is a single hole, a small file and a symlink."""
    directory = tmp_path / "source"
    (directory / ("d" * 120)).mkdir(parents=True)
    (directory / ("d" * 120) / "small").write_text("hello")
    (directory / "link").symlink_to("t" * 120)
    with (directory / "sparse").open("wb") as sparse, (directory / "hole").open("wb") as hole:
        for index in range(30):
            sparse.seek(index * MIB + 7)
            sparse.write(b"data")
        sparse.truncate(SPARSE_BYTES)
        hole.truncate(MIB)
    return directory


def pack(directory, *options):
    return subprocess.run(["tar", "-c", *options, "."], cwd=directory, capture_output=True, check=True).stdout


def test_the_number_of_files_and_bytes_goes_to_stderr_and_json_keeps_its_fields(importer, source):
    result = run(importer, "volume", "import", "data", "-f", str(source), "-o", "json")
    assert result.stdout == '{"kind": "volume", "name": "data", "done": "imported on n1"}\n'
    assert "import into volume data finished: 4 files, 41.0 MiB in total" in result.stderr
    assert "warning" not in result.stderr


def test_an_import_without_files_warns_but_a_repeated_request_does_not(importer, tmp_path):
    (tmp_path / "empty/directory").mkdir(parents=True)
    words = "volume", "import", "data", "-f", str(tmp_path / "empty")
    result = run(importer, *words)
    assert result.exit_code == 0
    assert "import into volume data finished: 0 files, 0 B in total\nwarning: volume data has no files" in result.stderr
    importer.is_repeated = True
    assert run(importer, *words).stderr == ""


@pytest.mark.parametrize("chunk_bytes", [333, MIB])
@pytest.mark.parametrize(
    "options", ["--format=gnu", "--format=gnu -S", "--format=posix -S", "--format=posix -S --sparse-version=0.1"]
)
def test_every_tar_format_is_counted(source, options, chunk_bytes):
    archive, counter = pack(source, *options.split()), ArchiveCounter()
    for start in range(0, len(archive), chunk_bytes):
        counter.feed(archive[start : start + chunk_bytes])
    assert (counter.files, counter.size_bytes) == (4, SPARSE_BYTES + MIB + 5)


@pytest.mark.parametrize("records_holes", [True, False])
def test_a_sparse_file_stays_sparse(source, tmp_path, records_holes):
    archive = b"".join(read_archive(str(source))) if records_holes else pack(source)
    assert (len(archive) < 4 * MIB) == records_holes
    extract(io.BytesIO(archive), tmp_path / "volume")
    for name in ("sparse", "hole"):
        assert (tmp_path / "volume" / name).read_bytes() == (source / name).read_bytes()
        assert (tmp_path / "volume" / name).stat().st_blocks * 512 < (source / name).stat().st_size / 10


def test_holes_are_not_trusted_on_a_file_system_that_reports_no_blocks(source):
    lstat = os.lstat

    def lstat_without_blocks(path):
        status = lstat(path)
        return mock.Mock(st_mode=status.st_mode, st_size=status.st_size, st_blocks=0)

    with mock.patch("os.lstat", lstat_without_blocks):
        archive = b"".join(read_archive(str(source)))
    with tarfile.open(fileobj=io.BytesIO(archive)) as files:
        assert not any(member.issparse() for member in files)


@pytest.mark.extended
@pytest.mark.parametrize("compress", [bytes, gzip.compress])
def test_ctrl_c_ends_an_import_from_a_silent_pipe_cleanly(importer, tmp_path, compress):
    command = [sys.executable, "-m", "cloudless.cli.main", "volume", "import", "data", "-f", "-"]
    settings = {"CLOUDLESS_COORDINATORS": importer.address, "CLOUDLESS_TLS_ENABLED": "false", "HOME": str(tmp_path)}
    pipes = {"stdin": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, env=os.environ | settings, **pipes) as process:
        try:
            # The second chunk is incomplete, so the reader blocks after it has sent the first.
            process.stdin.write(compress(os.urandom(CHUNK_BYTES + CHUNK_BYTES // 2)))
            process.stdin.flush()
            assert importer.has_data.wait(DEADLINE_S)
            process.send_signal(signal.SIGINT)
            process.wait(DEADLINE_S)
        finally:
            process.kill()
        assert process.stderr.read().split() == b"importing volume data to node n1".split()
    assert process.returncode == 130
