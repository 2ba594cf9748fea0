"""The owner and mode of secrets and files, as a container on a real Docker engine sees them."""

import io
import tarfile
from unittest import mock

import pytest

from cloudless.adapters.host.tmpfs_files import find_memory_dir, remove_files
from cloudless.core.model import SecurityContext
from cloudless.core.tasks.file_permissions import RequestedPermissions as Requested
from cloudless.errors import PermanentError
from cloudless.ports import InjectedFiles
from tests.docker_engine import image_layer
from tests.processes.docker_executor_fixtures import agent, limits  # noqa: F401

pytestmark = [pytest.mark.integration, pytest.mark.docker]

SHOW = "stat -c '%a %u %g' /run/secrets/key /run/secrets/plain"


def load_image(daemon, user=""):
    """Import an image with the user `app` (70) and the group `keys` (80). Its /etc/group is a symlink."""
    layer = io.BytesIO(image_layer())
    with tarfile.open(fileobj=layer, mode="a") as archive:
        passwd = b"# comment\nroot:x:0:0::/:/bin/sh\napp:x:70:71::/:/bin/sh\n"
        for name, content in (("etc/passwd", passwd), ("data/group", b"root:x:0:\nkeys:x:80:\n")):
            member = tarfile.TarInfo(name)
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
        link = tarfile.TarInfo("etc/group")
        link.type, link.linkname = tarfile.SYMTYPE, "../data/group"
        archive.addfile(link)
    client, tag = daemon.client(), user or "root"
    changes = [f"USER {user}"] if user else None
    client.import_image_from_data(layer.getvalue(), repository="cloudless-test/accounts", tag=tag, changes=changes)
    client.close()
    return f"cloudless-test/accounts:{tag}"


@pytest.fixture
def memory(tmp_path):
    directory = find_memory_dir(tmp_path)
    yield directory
    remove_files(directory)


@pytest.fixture
def run(agent, memory):  # noqa: F811
    """Run a script in a container with the secrets `key` and `plain`, and return the lines that it prints."""

    async def run(script, key=None, image_user="", **security):
        files = {"key": b"#!/bin/sh\necho tiger\n", "plain": b""}
        directory = str(memory / "container-secrets" / "t1")
        given = InjectedFiles(directory, files, {"": "/run/secrets"}, {"key": key} if key else {})
        image = load_image(agent.daemon, image_user)
        await agent.start(script, image=image, files_given=(given,), security_context=SecurityContext(**security))
        await agent.wait()
        assert len(agent.daemon.containers()) == 1, "the helper container is removed"
        return (await agent.text()).splitlines()

    return run


@pytest.mark.parametrize(
    ("key", "settings", "expected"),
    [
        (Requested(0o400, "999", "998"), {}, ["400 999 998", "444 0 0"]),
        (Requested(uid="app"), {}, ["400 70 0", "444 0 0"]),
        (Requested(gid="keys"), {}, ["440 0 80", "444 0 0"]),
        (Requested(0o600), {"image_user": "app"}, ["600 70 0", "444 0 0"]),
        (None, {"run_as_user_name": "app"}, ["400 70 0", "400 70 0"]),
        (None, {"run_as_user_name": "root"}, ["444 0 0", "444 0 0"]),
        (Requested(uid="root", gid="keys"), {"run_as_user": 5, "run_as_group_name": "keys"}, ["440 0 80", "400 5 80"]),
    ],
)
async def test_a_container_sees_the_requested_owner_and_mode(run, key, settings, expected):
    assert await run(SHOW, key, **settings) == expected


async def test_an_agent_that_is_not_root_has_the_engine_set_the_owner(run):
    with mock.patch("os.geteuid", return_value=1000), mock.patch("os.chown", side_effect=PermissionError):
        lines = await run(f"{SHOW}; tail -1 /run/secrets/key", Requested(gid="keys"), run_as_user_name="app")
    assert lines == ["440 70 80", "400 70 0", "echo tiger"]


@pytest.mark.parametrize(
    ("key", "message"),
    [
        (Requested(uid="ap"), "user 'ap' was not found in the image's /etc/passwd"),
        (Requested(gid="app"), "group 'app' was not found in the image's /etc/group"),
    ],
)
async def test_an_unknown_name_fails_the_task_and_leaves_no_container(run, docker_daemon, key, message):
    with pytest.raises(PermanentError, match=message):
        await run(SHOW, key)
    assert docker_daemon.containers() == []
