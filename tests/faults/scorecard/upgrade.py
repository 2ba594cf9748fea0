"""The incident of upgrading a cluster of the latest release with `cloudless upgrade`."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from dataclasses import dataclass

from cloudless import __version__
from tests.faults.hosts.cluster import SSH_OPTIONS, HostCluster
from tests.faults.scorecard.host_outage import find_database_host
from tests.faults.scorecard.shop import Shop
from tests.faults.scorecard.testbed import POLL_S
from tests.integration.earlier_release import feature_level_of
from tests.waiting import wait_until

UPGRADE_TIMEOUT_S = 900
_INTERRUPT_POLL_S = 0.3
_PHASES = {
    "installation": "pgrep -f '[p]ip.* install'",
    "coordinator-restart": "systemctl show -p ActiveState,InvocationID cloudless-coordinator",
    "agent-restart": "systemctl show -p ActiveState,InvocationID cloudless-agent",
}
"""For each phase, a command whose output changes when the phase begins on a host."""
_DROP_SSH_CONNECTIONS = 'pkill -KILL --parent "$(systemctl show -p MainPID --value ssh)"'
_CRASH_NEW_AGENT = f"""
mkdir -p /run/fault /run/systemd/system/cloudless-agent.service.d
cat >/run/fault/sitecustomize.py <<END
import glob, os, sys
is_new = glob.glob(sys.prefix + "/lib/python*/site-packages/cloudless-{__version__}.dist-info")
if is_new and "--supervised" in sys.orig_argv:
    os._exit(1)
END
cat >/run/systemd/system/cloudless-agent.service.d/fault.conf <<END
[Service]
Environment=PYTHONPATH=/run/fault
END
"""


@dataclass(frozen=True)
class Upgrade:
    is_interrupted: bool = False
    crashes_agent: bool = False

    def prepare(self, shop: Shop) -> None:
        shop.wait_for_standbys()
        shop.testbed.cluster.use_current_cli()

    def run(self, shop: Shop) -> Iterator[str]:
        cluster = shop.testbed.cluster
        starts = cluster.list_container_starts()
        if __version__ in _list_agent_versions(cluster):
            yield "The measurement is invalid, because an agent was already upgraded."
        if self.is_interrupted:
            for phase in _PHASES:
                yield from _interrupt_upgrade(shop, phase)
        if self.crashes_agent:
            yield from _fail_upgrade(shop)
        yield from _complete_upgrade(shop)
        shop.wait_for_standbys()
        if cluster.list_container_starts() != starts:
            yield "A container was restarted."

    def find_expected_notification(self, shop: Shop) -> str | None:
        return None


def _spawn_upgrade(shop: Shop, log_name: str) -> subprocess.Popen[bytes]:
    return shop.testbed.cluster.spawn("upgrade", "--finish", "-y", *SSH_OPTIONS, log=shop.directory / log_name)


def _complete_upgrade(shop: Shop) -> Iterator[str]:
    cluster, client = shop.testbed.cluster, _spawn_upgrade(shop, "upgrade.log")
    try:
        if exit_code := client.wait(UPGRADE_TIMEOUT_S):
            yield f"`upgrade` exited with {exit_code}."
    finally:
        client.kill()
    if (versions := _list_agent_versions(cluster)) != [__version__] * len(cluster.hosts):
        yield f"The agents run the versions {versions}."
    if (level := cluster.find_json("cluster", "status")["featureLevel"]) != feature_level_of(__version__):
        yield f"The feature level is {level}."


def _fail_upgrade(shop: Shop) -> Iterator[str]:
    """Make the new agent crash on the database's host, where the rollback must fit within the fence."""
    host = find_database_host(shop)
    host.run(_CRASH_NEW_AGENT)
    client = _spawn_upgrade(shop, "upgrade-until-crash.log")
    try:
        if not client.wait(UPGRADE_TIMEOUT_S):
            yield "`upgrade` succeeded although an agent crashed."
    finally:
        client.kill()
    if "runs its old version again" not in (shop.directory / "upgrade-until-crash.log").read_text():
        yield "The agent was not rolled back."
    host.run("rm -r /run/fault")


def _interrupt_upgrade(shop: Shop, phase: str) -> Iterator[str]:
    """Kill the client and its connections when the phase begins. The services must return without the client."""
    cluster = shop.testbed.cluster
    before = _run_on_hosts(cluster, _PHASES[phase])
    client = _spawn_upgrade(shop, f"upgrade-until-{phase}.log")
    try:
        wait_until(
            lambda: client.poll() is not None or _run_on_hosts(cluster, _PHASES[phase]) != before,
            _INTERRUPT_POLL_S,
            UPGRADE_TIMEOUT_S,
        )
        if client.poll() is not None:
            yield f"`upgrade` exited with {client.returncode} before the phase {phase}."
    finally:
        client.kill()
        client.wait()
    _run_on_hosts(cluster, _DROP_SSH_CONNECTIONS)
    query = "systemctl is-active cloudless-coordinator cloudless-agent"
    wait_until(lambda: set("".join(_run_on_hosts(cluster, query)).split()) == {"active"}, POLL_S)


def _run_on_hosts(cluster: HostCluster, script: str) -> list[str]:
    return [host.run(script, check=False) for host in cluster.hosts.values()]


def _list_agent_versions(cluster: HostCluster) -> list[str]:
    return [node["info"]["version"] for node in cluster.find_json("node", "list")]
