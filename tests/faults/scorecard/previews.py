"""The incident of previews that destroy their data and fill their disk, while leaders are killed."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from cloudless.settings import AGENT_DATA_DIR
from tests.faults.scorecard.shop import OLD_VERSION, Shop
from tests.faults.scorecard.testbed import POLL_S
from tests.faults.scorecard.visitor import Visitor
from tests.waiting import wait_until

_NAME = "pr-1"
_CERTIFICATE_S = 240
"""The test CA cannot see the managed zone, so the first challenge fails."""
_LISTS = ("volume", "ingress", "dns", "secret", "config", "workload", "preview")


class DestructivePreview:
    def prepare(self, shop: Shop) -> None:
        shop.wait_for_standbys()
        shop.warm_up_s = 25
        self._shop, self._cluster, self._domain = shop, shop.testbed.cluster, f"{shop.name}-branches.test"
        self._knot = shop.testbed.add_dns_zone(self._domain, shop.name)
        shop.testbed.dns.hold(f"{_NAME}.{self._domain}", "A", *shop.testbed.addresses)
        self._cluster.cli("secret", "set", "-n", shop.name, "token", "--file=-", stdin="example")

    def run(self, shop: Shop) -> Iterator[str]:
        for ending in ("down", "expiry"):
            self._enable("1d")
            self._kill_leader_during("", "up", "-d", "--with-data")
            visitor = Visitor(f"{_NAME}.{self._domain}", shop.testbed.addresses, shop.testbed.trust)
            wait_until(
                lambda visitor=visitor: visitor.sees_version(OLD_VERSION) and self._resolve(), POLL_S, _CERTIFICATE_S
            )
            if not int(self._query("select count(*) from orders")):
                yield "The preview does not have production's rows."
            if ending == "down":
                self._destroy()
                self._kill_leader_during("deleting", "down")
            else:
                self._enable("15s")
                self._kill_leader_during("deleting", "up", "-d")
            try:
                wait_until(lambda: not self._list_leftovers(), POLL_S)
            except TimeoutError:
                yield f"These parts were left after {ending}: {self._list_leftovers()}"
        shop.wait_for_standbys()
        self._cluster.cli("dns", "delete", self._domain)

    def find_expected_notification(self, shop: Shop) -> str | None:
        return None

    def _enable(self, ttl: str) -> None:
        options = ("--volume=db_data", "--secret=token", "--disk=50Mi", "--allow-from=0.0.0.0/0", f"--ttl={ttl}", "-y")
        self._cluster.cli("preview", "enable", self._shop.name, f"--domain={self._domain}", *options)

    def _compose(self, *arguments: str) -> str:
        return self._shop.compose("--preview", _NAME, *arguments)

    def _query(self, statement: str) -> str:
        return self._compose("exec", "-T", "db", "psql", "-h127.0.0.1", "-Utest", "-At", "postgres", "-c", statement)

    def _resolve(self) -> list[str]:
        return self._knot.query(f"{_NAME}.{self._domain}", "A")

    def _destroy(self) -> None:
        self._query("drop table orders")
        with suppress(AssertionError):  # The database can be killed during this statement.
            self._query("create table filler as select repeat('x', 1000) from generate_series(1, 60000)")
        tasks = ("task", "list", "-n", f"{self._shop.name}--{_NAME}", "-o", "json")
        wait_until(lambda: "exceeded its disk limit" in self._cluster.cli(*tasks), POLL_S)

    def _kill_leader_during(self, state: str, *arguments: str) -> None:
        """Run a command, and kill the leader as soon as the preview exists and has the state, if one is given."""
        leader = self._cluster.hosts[self._cluster.find_json("cluster", "leader")["leaderId"]]
        with ThreadPoolExecutor(1) as thread:
            command = thread.submit(self._compose, *arguments)
            wait_until(lambda: any(state in row["state"] for row in self._cluster.find_json("preview", "list") or ()))
            leader.run("systemctl kill --kill-whom=main --signal=KILL cloudless-coordinator")
            command.result()

    def _list_leftovers(self) -> list[str]:
        listed = [kind for kind in _LISTS if _NAME in self._cluster.cli(kind, "list", "-o", "json")]
        search = f"docker ps -a --format '{{{{.Labels}}}}'; cat {AGENT_DATA_DIR}/volumes/*.json"
        hosts = [name for name, host in self._cluster.hosts.items() if _NAME in host.run(search, check=False)]
        return [*listed, *hosts, *self._resolve()]
