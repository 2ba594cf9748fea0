"""`install` refuses a running cluster that must first be upgraded to the latest release."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cloudless.cli.install import version_check
from cloudless.cli.install.service_paths import AGENT, Layout
from cloudless.core.versions import OLDEST_SUPPORTED_LEVEL as OLDEST
from cloudless.errors import Unavailable, VersionRefused
from cloudless.rpc.v1.cluster_pb2 import GetStatusResponse
from cloudless.settings import read_agent_settings, read_coordinator_settings

ENVIRON = {"CLOUDLESS_NODE_ID": "h1", "CLOUDLESS_TLS_ENABLED": "false", "CLOUDLESS_ALLOW_PLAIN_NETWORK": "true"}
COORDINATOR = read_coordinator_settings(ENVIRON | {"CLOUDLESS_BOOTSTRAP": "true"})
NODE = read_agent_settings(ENVIRON | {"CLOUDLESS_COORDINATOR_ADDR": "127.0.0.1:1"})


@pytest.fixture
def check(tmp_path, monkeypatch):
    def check(settings, level, *, agent_build, is_upgraded=False, is_stopped=False):
        """`level` is None if the cluster is stopped, and `agent_build` is None if the agent is."""
        layout = Layout(tmp_path, tmp_path, tmp_path, tmp_path)
        layout.build_file(AGENT).unlink(missing_ok=True)
        if agent_build:
            layout.build_file(AGENT).write_text(f"{agent_build}, build 1f, Python 3.11\n")
        state = SimpleNamespace(is_running=agent_build is not None and not is_stopped)
        status = GetStatusResponse(feature_level=level, header={"feature_level": level if is_upgraded else ""})
        client = Mock(call=Mock(side_effect=[Unavailable("down") if level is None else status]))
        monkeypatch.setattr(version_check, "Systemd", lambda booted: Mock(read_state=lambda unit: state))
        monkeypatch.setattr(version_check, "open_client", lambda settings: nullcontext(client))
        monkeypatch.setattr(version_check, "Client", lambda *arguments: nullcontext(client))
        version_check.require_supported_cluster(settings, layout)

    return check


@pytest.mark.parametrize("settings", [COORDINATOR, NODE])
def test_an_old_level_is_refused_unless_the_cluster_is_stopped(check, settings):
    with pytest.raises(VersionRefused, match=r"feature level 0\.13"):
        check(settings, "0.13", agent_build=None)
    check(settings, None, agent_build=None)
    check(settings, OLDEST, agent_build=f"{OLDEST}.0")


@pytest.mark.parametrize("settings", [COORDINATOR, NODE])
@pytest.mark.parametrize("build", ["", "0.13.0"])
def test_a_running_old_agent_is_refused_unless_its_coordinators_are_upgraded(check, settings, build):
    with pytest.raises(VersionRefused, match="the agent on this host"):
        check(settings, OLDEST, agent_build=build)
    check(settings, OLDEST, agent_build=build, is_upgraded=True)
    check(settings, OLDEST, agent_build=None)


def test_a_stopped_old_agent_with_tls_is_refused_while_old_coordinators_run(check, monkeypatch):
    monkeypatch.setattr(version_check, "IdentityDir", Mock())
    settings = read_agent_settings({"CLOUDLESS_NODE_ID": "h1", "CLOUDLESS_COORDINATOR_ADDR": "127.0.0.1:1"})
    with pytest.raises(VersionRefused, match="the agent on this host"):
        check(settings, "0.13", agent_build="0.13.0", is_stopped=True)
    check(settings, OLDEST, agent_build="0.13.0", is_stopped=True, is_upgraded=True)
    check(settings, None, agent_build="0.13.0", is_stopped=True)
