"""The incidents in which `cloudless upgrade` replaces etcd and Caddy, or repairs hosts without their Python."""

from __future__ import annotations

import hashlib
import shutil
import tarfile
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import patch

from cloudless.adapters.caddy.binary_lookup import find_caddy
from cloudless.etcd import apt_fetch, cache
from tests.caddy_binary import copy_as_next_patch
from tests.faults.hosts.cluster import SSH_OPTIONS
from tests.faults.hosts.host import Host
from tests.faults.hosts.root_image import CACHE
from tests.faults.scorecard.shop import Shop
from tests.faults.scorecard.testbed import POLL_S
from tests.faults.scorecard.upgrade import Upgrade
from tests.waiting import wait_until

_OLD_ETCD_SUITE = "trixie"
_ARCHIVE = "/var/tmp/etcd.tar.gz"
_NEW_CADDY = "/var/cache/cloudless/caddy/next/caddy"
_PRINT_BINARY = 'readlink "/proc/$(pgrep --newest {})/exe"'
_REMOVE_PYTHON = """
for python in /opt/cloudless/environments/*/bin/python*; do ln -sf /usr/bin/removed-python "$python"; done
systemctl restart --no-block cloudless-coordinator cloudless-agent
"""


class ProgramUpgrade(Upgrade):
    """The old etcd is Debian 13's. The new Caddy is the tested one with a higher version number."""

    def prepare(self, shop: Shop) -> None:
        cluster = shop.testbed.cluster
        old_etcd = fetch_old_etcd()
        super().prepare(shop)
        for host in cluster.hosts.values():
            copy_as_next_patch(find_caddy(), host.get_path(_NEW_CADDY))
            _downgrade_etcd(host, old_etcd.parents[1])
            host.run("/opt/cloudless/bin/cloudless coordinator install")  # This waits until it has rejoined.
        shop.wait_for_standbys()

    def run(self, shop: Shop) -> Iterator[str]:
        hosts = shop.testbed.cluster.hosts.values()
        before = {host.run(_PRINT_BINARY.format("--exact etcd")) for host in hosts}
        yield from super().run(shop)
        for host in hosts:
            if host.run(_PRINT_BINARY.format("--exact etcd")) in before:
                yield f"etcd on {host.name} was not replaced."
            if _NEW_CADDY not in host.run(_PRINT_BINARY.format("--full '^cloudless-caddy.* run'")):
                yield f"Caddy on {host.name} was not replaced."


class PythonRemoval(Upgrade):
    def run(self, shop: Shop) -> Iterator[str]:
        cluster = shop.testbed.cluster
        for host in cluster.hosts.values():
            host.run(_REMOVE_PYTHON)
        wait_until(lambda: cluster.run("node", "list").returncode, POLL_S)
        result = cluster.run("upgrade", "-y", *SSH_OPTIONS)
        (shop.directory / "upgrade.log").write_text(result.stderr + result.stdout)
        if result.returncode:
            yield f"`upgrade` exited with {result.returncode}."
        else:
            shop.wait_for_standbys()


def fetch_old_etcd() -> Path:
    """The first call must be outside the sandbox, which has no network."""
    root = CACHE / "old-etcd"
    if not cache.list_cached(root):
        with patch.object(apt_fetch, "SUITES", (_OLD_ETCD_SUITE,)):
            apt_fetch.fetch_by_apt(root)
    _, path = cache.list_cached(root)[0]
    return path


def _downgrade_etcd(host: Host, old_directory: Path) -> None:
    """Move the installed etcd to a local mirror, and start the old version."""
    root = host.get_path(str(cache.SYSTEM_ROOT))
    ((_, installed),) = cache.list_cached(root)
    with tarfile.open(host.get_path(_ARCHIVE), "w:gz", compresslevel=1) as archive:
        for program in installed.parent.iterdir():
            archive.add(program, program.name)
    checksum = hashlib.sha256(host.get_path(_ARCHIVE).read_bytes()).hexdigest()
    shutil.rmtree(installed.parents[1])
    shutil.copytree(old_directory, root / old_directory.name)
    with host.get_path("/etc/cloudless/coordinator.env").open("a") as settings:
        settings.write(f"CLOUDLESS_ETCD_RELEASE_URL=file://{_ARCHIVE}\nCLOUDLESS_ETCD_RELEASE_SHA256={checksum}\n")
    host.run("systemctl restart cloudless-coordinator")
