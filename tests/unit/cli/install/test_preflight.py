"""Preflight checks report only the problems that affect the service, before it is installed."""

import asyncio

import pytest

from cloudless.cli.doctor import host_facts
from cloudless.cli.install import preflight
from cloudless.cli.install.preflight import run_preflight_checks
from cloudless.core.monitoring.doctor import HostFacts
from cloudless.errors import BadSettings
from cloudless.settings import read_agent_settings, read_coordinator_settings
from tests.unit.adapters.docker.scripted_engine import serving

ENVIRON = {"CLOUDLESS_NODE_ID": "box", "CLOUDLESS_COORDINATOR_ADDR": "10.0.0.1:8080"}


def test_the_open_file_limit_of_the_shell_is_ignored(monkeypatch, capsys):
    facts = HostFacts(role="agent", open_files_max=1024, clock_synchronised=False)
    monkeypatch.setattr(preflight, "gather_host", lambda role, environ: facts)
    run_preflight_checks(read_agent_settings(ENVIRON), ENVIRON)
    said = capsys.readouterr().err
    assert "clock" in said
    assert "open file" not in said


def test_missing_memory_limits_cause_a_warning_and_a_missing_identity_is_allowed(monkeypatch, capsys):
    facts = HostFacts(role="agent", memory_unlimited="add it to cmdline.txt", identity_fault="no token")
    monkeypatch.setattr(preflight, "gather_host", lambda role, environ: facts)
    run_preflight_checks(read_agent_settings(ENVIRON), ENVIRON)
    assert "cannot enforce memory limits for tasks: add it to cmdline.txt" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("configured", "own_ip", "unresolved"),
    [("", "10.0.0.2", ()), ("", "", ("same:8090",)), ("same:8090", "10.0.0.2", ("same:8090",))],
)
def test_the_host_name_must_resolve_only_if_the_agent_advertises_it(monkeypatch, configured, own_ip, unresolved):
    monkeypatch.setattr("socket.gethostname", lambda: "same")
    monkeypatch.setattr(host_facts, "_resolve", lambda host: () if host == "same" else (host,))
    monkeypatch.setattr(host_facts, "find_local_address", lambda seeds: own_ip)
    environ = {**ENVIRON, "CLOUDLESS_ADVERTISE_ADDR": configured}
    facts = host_facts._with_names(HostFacts(), read_agent_settings(environ), environ)
    assert facts.names_unresolved == unresolved


def test_a_missing_bootstrap_file_is_reported_before_anything_is_installed(monkeypatch):
    facts = HostFacts(role="coordinator", identity_fault="the bootstrap file /x cannot be read")
    monkeypatch.setattr(preflight, "gather_host", lambda role, environ: facts)
    environ = {"CLOUDLESS_NODE_ID": "c1", "CLOUDLESS_BOOTSTRAP": "true", "CLOUDLESS_BOOTSTRAP_FILE": "/x"}
    with pytest.raises(BadSettings, match="the bootstrap file /x cannot be read"):
        run_preflight_checks(read_coordinator_settings(environ), environ)


@pytest.mark.parametrize(
    ("root_dir", "warns"), [("/var/snap/docker/common/var-lib-docker", True), ("/var/lib/docker", False)]
)
async def test_the_docker_snap_causes_a_warning_with_the_fix(monkeypatch, capsys, tmp_path, root_dir, warns):
    monkeypatch.setattr(preflight, "SNAP_DATA_DIR", str(tmp_path))
    async with serving() as scripted:
        scripted.more = {"info": {"DockerRootDir": root_dir}}
        environ = {**ENVIRON, "CLOUDLESS_DOCKER_HOST": scripted.host}
        await asyncio.to_thread(preflight.warn_about_docker_snap, read_agent_settings(environ))
    output = capsys.readouterr().err
    assert ("warning: Docker is installed as a snap" in output, "snap remove docker" in output) == (warns, warns)
