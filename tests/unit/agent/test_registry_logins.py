"""An agent stores the registry logins that it receives encrypted, and uses them for the matching tasks."""

from dataclasses import replace

from cloudless.agent.state.registry_logins import RegistryLogins
from cloudless.rpc.v1.agent_pb2 import RegistryCredentials
from tests.unit.agent.probes_fixtures import build_task
from tests.unit.agent.secrets_fixtures import bytes_below

TEAMS = RegistryCredentials.Login(namespace="default", registry="ghcr.io", username="ci", password="tiger-in-the-tank")


async def test_a_login_is_stored_encrypted_until_no_task_needs_it(tmp_path):
    folder, task = tmp_path / "logins", build_task(image="GHCR.io/team/web:1")
    logins = RegistryLogins(folder)
    await logins.load()
    assert logins.find(task) is None
    await logins.replace_all(RegistryCredentials(logins=[TEAMS]))
    assert b"tiger" not in bytes_below(tmp_path)

    later = RegistryLogins(folder)
    await later.load()
    found = later.find(task)
    assert (found.username, found.password) == ("ci", "tiger-in-the-tank")
    assert found.command == "cloudless registry login ghcr.io -n default"
    assert "tiger" not in repr(found)
    assert later.find(replace(task, namespace="other")) is None
    assert later.find(build_task(image="web")) is None

    await later.replace_all(RegistryCredentials())
    assert later.find(task) is None
    assert [path.name for path in folder.iterdir()] == ["key"]
