"""Planned changes that stop the web server or the database. Each verifies with Docker that the stop took place."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

import yaml

from tests.faults.hosts.cluster import CLI_TIMEOUT_S, SSH_OPTIONS
from tests.faults.scorecard.rolling_reboot import supervise_hosts
from tests.faults.scorecard.shop import OLD_VERSION, Shop
from tests.faults.scorecard.testbed import POLL_S
from tests.waiting import wait_until

_VOLUMES = {"web": "uploads", "db": "db-data"}


class _PlannedChange:
    def prepare(self, shop: Shop) -> None:
        pass

    def find_expected_notification(self, shop: Shop) -> str | None:
        return None


class Restart(_PlannedChange):
    def run(self, shop: Shop) -> Iterator[str]:
        yield from _replace_containers(shop, ("web", "db"), "compose", "restart")


class DatabaseVariable(_PlannedChange):
    def prepare(self, shop: Shop) -> None:
        path = shop.directory / "compose.yaml"
        compose = yaml.safe_load(path.read_text())
        compose["services"]["db"]["environment"] = {"TZ": "UTC"}
        path.write_text(yaml.safe_dump(compose))

    def run(self, shop: Shop) -> Iterator[str]:
        yield from _replace_containers(shop, ("db",), "compose", "up", "-d")


class FirstProtect(_PlannedChange):
    def prepare(self, shop: Shop) -> None:
        shop.testbed.add_backup_target(shop.name)

    def run(self, shop: Shop) -> Iterator[str]:
        yield from _replace_containers(shop, ("web", "db"), "protect", "-y")


@dataclass(frozen=True)
class VolumeMove(_PlannedChange):
    services: tuple[str, ...]
    has_standby: bool = True

    def prepare(self, shop: Shop) -> None:
        if self.has_standby:
            shop.wait_for_standbys()

    def run(self, shop: Shop) -> Iterator[str]:
        for service in self.services:
            target = _find_standby_host(shop, _VOLUMES[service]) if self.has_standby else _find_unused_host(shop)
            volume = f"{shop.name}/{_VOLUMES[service]}"
            yield from _replace_containers(shop, (service,), "volume", "move", volume, "--to", target, "--wait")
            if shop.find_container(service)[0].name != target:
                yield f"{service} does not run on {target}."


@dataclass(frozen=True)
class NodeReboot(_PlannedChange):
    """Reboot the host of the database. That host is also the leader, and the visitor uses only the others."""

    has_web_server: bool

    def prepare(self, shop: Shop) -> None:
        shop.wait_for_standbys()
        host, _ = shop.find_container("db")
        if (shop.find_container("web")[0] is host) != self.has_web_server:
            target = host.name if self.has_web_server else _find_unused_host(shop)
            shop.testbed.cluster.cli("volume", "move", f"{shop.name}/uploads", "--to", target, "--wait")
            shop.wait_for_standbys()
            wait_until(lambda: shop.visitor.sees_version(OLD_VERSION), POLL_S)
        shop.testbed.cluster.cli("cluster", "transfer-leader", host.name)
        shop.visitor.use_addresses([address for address in shop.testbed.addresses if address != host.address])

    def run(self, shop: Shop) -> Iterator[str]:
        host, _ = shop.find_container("db")
        arguments = ("node", "reboot", host.name, "-y", *SSH_OPTIONS)
        client = shop.testbed.cluster.spawn(*arguments, log=shop.directory / "reboot.log")
        try:
            yield from supervise_hosts(shop, client, [host.name])
        finally:
            client.kill()
        if exit_code := client.wait():
            yield f"`node reboot` exited with {exit_code}."


def _find_unused_host(shop: Shop) -> str:
    used = {shop.find_container(service)[0].name for service in _VOLUMES}
    return min(shop.testbed.cluster.hosts.keys() - used)


def _find_standby_host(shop: Shop, name: str) -> str:
    volumes = shop.testbed.cluster.find_json("-n", shop.name, "volume", "list")
    (volume,) = (volume for volume in volumes if volume["name"] == name and volume["state"] != "COPY")
    return volume["standby"]["nodeId"]


def _replace_containers(shop: Shop, services: tuple[str, ...], *command: str) -> Iterator[str]:
    """Run a command in the project's directory. It must succeed, and replace the containers of the services."""
    before = {service: shop.find_container(service) for service in services}
    client = shop.testbed.cluster.spawn(*command, log=shop.directory / f"{command[0]}-{services[0]}.log")
    try:
        if exit_code := client.wait(CLI_TIMEOUT_S):
            yield f"`{' '.join(command[:2])}` exited with {exit_code}."
    finally:
        client.kill()
    for service, container in before.items():
        if shop.find_container(service) == container:
            yield f"The measurement is invalid, because {service} was not replaced."
