"""Measure the commits that a failover and a recovery lose."""

import random
import statistics
import time

from tests.faults.hosts.cluster import SSH_OPTIONS
from tests.faults.scorecard.databases.site import DatabaseSite
from tests.faults.scorecard.databases.web_site import WebSite
from tests.faults.scorecard.row import Score
from tests.faults.scorecard.testbed import Testbed
from tests.waiting import wait_until

CUTS, BASELINE_CUTS = 10, 3
FAILOVER_LOSS_MAX_S, EXTRA_OUTAGE_MAX_S, RECOVERY_LOSS_MAX_S = 1, 5, 120


def cut_power(site: DatabaseSite) -> tuple[float, float]:
    """Cut the power of the database's host, which is also the leader. Return the lost and the unavailable seconds."""
    host, testbed = site.get_host(), site.testbed
    site.address = next(address for address in testbed.addresses if address != host.address)
    site.run("cluster", "transfer-leader", host.name)
    started_s = time.time()
    with site.under_load():
        wait_until(lambda: site.find_success(started_s), 0.5, 60)
        time.sleep(random.uniform(5, 15))
        cut_s = time.time()
        host.cut_power()
        wait_until(lambda: site.find_success(cut_s + 5), 0.5, 180)
    lost = site.list_lost(started_s)
    host.switch_on()
    host.wait_until_booted()
    testbed.wait_for_nodes()
    site.wait_for_standby()
    loss_s = max(cut_s, lost[-1].acknowledged_s) - lost[0].sent_s if lost else 0.0
    outage_s = site.find_success(cut_s + 5) - cut_s
    print(f"    lost {len(lost)} commits ({loss_s:.2f} s), unavailable for {outage_s:.1f} s", flush=True)
    return loss_s, outage_s


def measure_failovers(testbed: Testbed, score: Score) -> None:
    site = WebSite(testbed, 15)
    site.install("--pitr", "off")
    base_losses_s, base_outages_s = zip(*(cut_power(site) for _ in range(BASELINE_CUTS)), strict=True)
    site.run("protect", "-y", "--pitr", "7d")
    losses_s, outages_s = zip(*(cut_power(site) for _ in range(CUTS)), strict=True)
    baseline_s, score.lost_s = statistics.median(base_outages_s), round(max(losses_s), 2)
    score.notes.append(
        f"At most {score.lost_s} s of commits were lost, and the site returned after {min(outages_s):.1f} to "
        f"{max(outages_s):.1f} s (median {statistics.median(outages_s):.1f} s). Without streaming, {BASELINE_CUTS} "
        f"cuts lost up to {max(base_losses_s):.1f} s, with a median outage of {baseline_s:.1f} s."
    )
    if score.lost_s >= FAILOVER_LOSS_MAX_S:
        score.missed_goals.append("A failover lost too many commits.")
    if max(outages_s) > baseline_s + EXTRA_OUTAGE_MAX_S:
        score.missed_goals.append("A failover took too long.")


def measure_recovery(testbed: Testbed, score: Score) -> None:
    site, cluster, target = DatabaseSite(testbed, 18), testbed.cluster, testbed.directory / "sftp-offsite"
    site.install()
    url = cluster.find_json("backup", "target", "list")[0]["url"]
    with site.under_load():
        site.wait_for_archive()
        # The loss is greatest just before the next upload. A scheduled backup can cause an earlier one.
        wait_until(lambda: time.time() - site.list_periods()[-1][1] >= 55, 1, 300)
        cluster.hosts["h1"].cut_power()
    cluster.replace_all_machines()
    testbed.configure_engines(testbed.images.registry)
    cluster.set_cli_variable("SFTP_KEY_FILE", str(target / "client"))
    key = str(testbed.directory / "recovery.key")
    site.run("cluster", "create", "-y", "--restore", url, "--key-file", key, *SSH_OPTIONS, f"root@{site.address}")
    lost = site.list_lost(0)
    assert site.read_ids(), "the recovery did not replay the log"
    score.lost_s = round(lost[-1].acknowledged_s - lost[0].sent_s, 1) if lost else 0.0
    score.notes.append(f"{score.lost_s} s of commits were lost.")
    if score.lost_s >= RECOVERY_LOSS_MAX_S:
        score.missed_goals.append("The recovery lost too many commits.")
