"""Compare restores to random seconds with the commits that a client has recorded."""

import random
import time

from cloudless.agent.api.wal import SOURCE_ADDRESS
from tests.faults.scorecard.databases.host_loss import cut_power
from tests.faults.scorecard.databases.site import DatabaseSite, format_second
from tests.faults.scorecard.row import Score
from tests.faults.scorecard.testbed import Testbed
from tests.waiting import wait_until

RESTORES = 10
_CONFLICT = 5


def measure_restores(major: int, testbed: Testbed, score: Score) -> None:
    site = DatabaseSite(testbed, major)
    site.install()
    assert site.query("SELECT client_addr FROM pg_stat_replication") == [SOURCE_ADDRESS]
    history = _History(site)
    phases = history.create()
    seconds = [
        second
        for index, phase in enumerate(phases)
        for second in random.sample(phase, len(range(index, RESTORES, len(phases))))
    ]
    for second in dict.fromkeys((*seconds, history.dropped_s - 1)):
        ids, has_doomed = site.inspect_clone(second)
        history.require_exact(ids, second)
        assert has_doomed == (second < history.dropped_s), f"the dropped database is wrong at {format_second(second)}"
    history.require_exact(site.inspect_preview(seconds[0]), seconds[0])
    gap = format_second(site.list_periods()[1][0] - 5)
    assert "nearest possible" in site.run("backup", "restore", site.volume, "--at", gap, "-y", exit_code=_CONFLICT)
    site.run("backup", "restore", site.volume, "--undo", "-y", "--wait")
    assert site.read_ids() == history.before_restore
    score.notes.append(f"{len(seconds)} random seconds and the second before the `DROP DATABASE` were exact.")


class _History:
    def __init__(self, site: DatabaseSite) -> None:
        self._site = site
        self._discarded: dict[float, set[int]] = {}
        """The commits that a failover or a restore had removed at each time."""
        self.before_restore: set[int] = set()
        self.dropped_s = 0

    def create(self) -> list[range]:
        """Return the seconds under load before a failover, before a restore, and before and after a DROP DATABASE."""
        site = self._site
        site.query("CREATE DATABASE doomed")
        phases = [self._write(period_count=1)]
        cut_power(site)
        self._record_discarded()
        phases.append(self._write(period_count=2))
        self.before_restore, second = site.read_ids(), random.choice(phases[-1])
        site.run("backup", "restore", site.volume, "--at", format_second(second), "-y", "--wait")
        self.require_exact(site.read_ids(), second)
        self._record_discarded()
        phases.append(self._write(period_count=3))
        self.dropped_s = int(time.time())
        site.query("DROP DATABASE doomed")
        return [*phases, self._write(period_count=3)]

    def require_exact(self, ids: set[int], second: int) -> None:
        """A commit that was in progress at the end of the second may be present or absent."""
        discarded = {id for at_s, others in self._discarded.items() if at_s <= second for id in others}
        commits = {id: commit for id, commit in self._site.commits.items() if id not in discarded}
        required = {id for id, commit in commits.items() if commit.acknowledged_s < second + 1}
        allowed = {id for id, commit in commits.items() if commit.sent_s < second + 1}
        assert required <= ids <= allowed, (
            f"{format_second(second)}: {len(required - ids)} missing, {len(ids - allowed)} too many"
        )

    def _write(self, period_count: int) -> range:
        wait_until(lambda: len(self._site.list_periods()) >= period_count, 3, 300)
        with self._site.under_load():
            first = int(time.time()) + 1
            time.sleep(12)
        return range(first, first + 10)

    def _record_discarded(self) -> None:
        self._discarded[time.time()] = self._site.commits.keys() - self._site.read_ids()
