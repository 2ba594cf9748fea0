"""Copy files into and out of a container, on an engine of the tests' own."""

import io
import os
import tarfile

import pytest

from cloudless.adapters.docker import Engine
from cloudless.adapters.docker.engine_errors import EngineApiError
from cloudless.adapters.docker.running_container.archives import extract_archive, read_archive, stat_path
from tests.docker_engine import IMAGE

pytestmark = [pytest.mark.integration, pytest.mark.docker]


async def pack(content):
    member = tarfile.TarInfo("copied")
    member.size = len(content)
    yield member.tobuf()
    yield b""
    yield content
    yield bytes(2 * tarfile.BLOCKSIZE)


async def test_a_file_is_copied_in_both_directions_and_errors_have_a_reason(docker_daemon):
    engine, content = Engine(docker_daemon.host), os.urandom(4 << 20)
    container = (await engine.call(lambda client: client.create_container(IMAGE, "true")))["Id"]
    try:
        assert not (await stat_path(engine, container, "/copied", follow_symlink=True)).exists
        await extract_archive(engine, container, "/", pack(content), as_container_user=False)
        assert (await stat_path(engine, container, "/copied", follow_symlink=True)).exists
        async with read_archive(engine, container, "/copied") as chunks:
            archive = b"".join([chunk async for chunk in chunks])
        with tarfile.open(fileobj=io.BytesIO(archive)) as files:
            assert files.extractfile("copied").read() == content
        with pytest.raises(EngineApiError, match="/missing"):
            async with read_archive(engine, container, "/missing"):
                pass
    finally:
        await engine.call(lambda client: client.remove_container(container))
