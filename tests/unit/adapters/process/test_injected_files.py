"""The owner and mode of the secrets and files of a process."""

import grp
import pwd
import stat
from pathlib import Path
from unittest import mock

import pytest

from cloudless.adapters.process.injected_files import write_task_files
from cloudless.agent.state.secrets import SecretStore
from cloudless.agent.tasks.file_injection import TaskFiles
from cloudless.core.model import ConfigFile
from cloudless.errors import PermanentError
from cloudless.ports import StartRequest
from tests.unit.agent.probes_fixtures import build_task

pytestmark = pytest.mark.any_user


@pytest.fixture
async def write(tmp_path):
    """Write the files `key`, with the given permissions, and `plain`. Return their directory."""
    task_files = TaskFiles(SecretStore(tmp_path / "secrets"), tmp_path)

    def write(user=None, **permissions):
        task = build_task(files=(ConfigFile(path="key", **permissions), ConfigFile(path="plain")))
        request = task_files.add_to(StartRequest(task_id=task.id, attempt=1, spec=task.spec), task)
        write_task_files(request.injected_files, user, user)
        return Path(request.injected_files[0].directory)

    yield write
    await task_files.sweep(lambda task_id: False)


def describe(path):
    status = path.stat()
    return stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid


def test_a_mode_alone_does_not_open_the_directory_to_other_accounts(write):
    directory = write(mode=0o444)
    assert [describe(path)[0] for path in (directory, directory / "key", directory / "plain")] == [0o500, 0o444, 0o400]


@pytest.mark.root
def test_names_are_resolved_on_the_node_and_the_owner_can_reach_the_file(write):
    user, group = pwd.getpwnam("daemon"), grp.getgrnam("daemon")
    directory = write(4711, uid="daemon", gid="daemon")
    assert describe(directory / "key") == (0o440, user.pw_uid, group.gr_gid)
    assert describe(directory / "plain") == (0o400, 4711, 4711)
    assert describe(directory) == (0o511, 4711, 4711)
    assert describe(write(4711, uid="0") / "key") == (0o400, 0, 4711)


@pytest.mark.root
@pytest.mark.parametrize(("field", "kind"), [("uid", "user"), ("gid", "group")])
def test_an_unknown_name_fails_the_task(write, field, kind):
    with pytest.raises(PermanentError, match=f"{kind} 'no-such-name' does not exist on this node"):
        write(**{field: "no-such-name"})


def test_an_agent_that_is_not_root_does_not_ignore_an_owner(write):
    with mock.patch("os.geteuid", return_value=1000), pytest.raises(PermanentError, match="is not running as root"):
        write(uid="5")
