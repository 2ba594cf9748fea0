"""The incident of deploying a new version of the shop. Only `web` has defects, so a partial rollback is visible."""

from __future__ import annotations

import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Literal

from tests.faults.hosts.host import Host
from tests.faults.scorecard.shop import NEW_VERSION, OLD_VERSION, PORT, SERVICES, Shop
from tests.faults.scorecard.testbed import POLL_S
from tests.waiting import wait_until

UP_TIMEOUT_S = 180
_KILL_POLL_S = 0.2


@dataclass(frozen=True)
class Release:
    behavior: str = ""
    """The behavior of the new web server; see `app/web`."""
    cause: str = ""
    """A regular expression for the cause that `up` must print. It is empty for a good release."""
    image: Literal["native", "foreign", "missing"] = "native"
    routed_port: int = PORT
    tag: str = NEW_VERSION
    kills_client: bool = False
    kills_leader: bool = False

    def prepare(self, shop: Shop) -> None:
        images = shop.testbed.images
        images.publish(shop.name, "worker", self.tag, NEW_VERSION)
        if self.image == "native":
            images.publish(shop.name, "web", self.tag, NEW_VERSION, self.behavior)
        elif self.image == "foreign":
            images.publish_foreign(shop.name, "web", self.tag)
        shop.write_variables(self.tag, self.routed_port)

    def run(self, shop: Shop) -> Iterator[str]:
        cluster, log = shop.testbed.cluster, shop.directory / "up.log"
        leader = cluster.hosts[cluster.find_json("cluster", "leader")["leaderId"]]
        if self.tag == OLD_VERSION:
            shop.compose("pull")
        client = shop.spawn_up(log)
        try:
            if self.kills_client or self.kills_leader:
                yield from self._kill_during_release(shop, client, leader)
            if not self.kills_client:
                yield from self.check_client(client.wait(UP_TIMEOUT_S), log.read_text())
        except subprocess.TimeoutExpired:
            yield f"`up` did not exit within {UP_TIMEOUT_S} s."
        finally:
            client.kill()
            client.wait()
        with suppress(TimeoutError):
            wait_until(lambda: not any(self._check_final_state(shop)), POLL_S)
        yield from self._check_final_state(shop)

    def find_expected_notification(self, shop: Shop) -> str | None:
        return r"[Rr]elease 2\b.*(failed|rolled back)" if self.cause and len(shop.list_releases()) > 1 else None

    def check_client(self, exit_code: int, output: str) -> Iterator[str]:
        if bool(exit_code) != bool(self.cause):
            yield f"`up` exited with {exit_code}."
        if not re.search(self.cause, output):
            yield "`up` did not name the cause."

    def _kill_during_release(self, shop: Shop, client: subprocess.Popen[bytes], leader: Host) -> Iterator[str]:
        wait_until(lambda: f"web:{NEW_VERSION}" in shop.list_containers("--all"), _KILL_POLL_S)
        had_exited = client.poll() is not None
        if self.kills_client:
            client.kill()
        if self.kills_leader:
            leader.run("systemctl kill --kill-whom=main --signal=KILL cloudless-coordinator")
        killed_at_ms = time.time() * 1000
        if had_exited or any(rollback["createdAtMs"] < killed_at_ms for rollback in shop.list_releases()[2:]):
            yield "The measurement is invalid, because the release ended before the kill."

    def _check_final_state(self, shop: Shop) -> Iterator[str]:
        version = OLD_VERSION if self.cause else NEW_VERSION
        if (containers := shop.list_containers()) != [f"{service}:{version}" for service in SERVICES]:
            yield f"Version {version} should be running, but the containers are {containers}."
        if not shop.visitor.sees_version(version):
            yield f"The site does not serve version {version}."
        history = [(release["status"], release["restoredNumber"]) for release in shop.list_releases()]
        expected = [("HEALTHY", 0), ("FAILED", 0), ("HEALTHY", 1)] if self.cause else [("HEALTHY", 0)] * 2
        was_refused = self.image != "native" and history == expected[:1]
        if history != expected and not was_refused:
            yield f"The releases in `compose history` are {[status for status, _ in history]}."
