"""Every finding is produced from planted facts, and a healthy cluster produces no findings."""

from __future__ import annotations

import string
from dataclasses import replace
from datetime import date

import pytest

from cloudless import __version__
from cloudless.core.monitoring.doctor import (
    GROUPS,
    KINDS,
    ClusterFacts,
    CoordinatorFacts,
    Facts,
    Severity,
    diagnose,
    has_trouble,
)
from cloudless.core.monitoring.doctor.release_age import find_old_release
from cloudless.core.unit_formatting import duration, size
from tests.unit.core.monitoring.doctor.diagnosis_fixtures import (
    GIB,
    HOST,
    LEARNER,
    NEW,
    PLANTED,
    _whole,
    advertised,
    all_are,
    cluster,
    codes,
    coordinator,
    data,
    host,
    network,
    silent,
    store,
)


@pytest.mark.parametrize(
    "facts", [cluster(), network(), data(), host(), host(role="coordinator"), Facts(), replace(cluster(), host=NEW)]
)
def test_a_healthy_cluster_has_no_findings(facts: Facts) -> None:
    assert codes(facts) == []


def test_the_plain_mode_of_a_dev_cluster_is_no_warning() -> None:
    found = diagnose(network(plain=True, on_loopback=True, kernel_fault="loopback", names_fault="no rules"))
    assert [finding.severity for finding in found] == [Severity.NOTE]


def test_a_spare_that_keeps_up_is_not_called_behind() -> None:
    spare = replace(coordinator(3), id="c4", address="c4:8080", known=(), linked=())
    standby = tuple(replace(member, health="standby") for member in LEARNER)
    assert codes(all_are(members=standby)) == []
    for applied, found in ((2900, []), (1000, ["learner-stuck"])):
        held = replace(spare, store=store(member_id=4, learner=True, raft_index=3000, applied_index=applied))
        assert codes(cluster(replace(held, members=LEARNER), members=LEARNER)) == found


@pytest.mark.parametrize("code", KINDS)
def test_every_kind_of_finding_is_reported(code: str) -> None:
    found = [finding for finding in diagnose(PLANTED[code]()) if finding.code == code]
    assert found, codes(PLANTED[code]())
    for text in (found[0].says, found[0].cure):
        assert text
        assert "{" not in text
    assert has_trouble(tuple(found)) is (found[0].severity is Severity.TROUBLE)


@pytest.mark.parametrize(
    ("code", "alone"),
    [
        ("coordinator-silent", True),
        ("member-unanswered", False),
        ("no-coordinator", True),
        ("clock-skew", True),
        ("nospace", True),
        ("writes-refused", True),
        ("two-clusters", True),
        ("no-leader", True),
        ("data-lost", True),
        ("nobody-to-join", True),
        ("id-taken", True),
        ("version-apart", True),
        ("data-foreign", True),
        ("in-use", True),
        ("nodes-cordoned", True),  # nobody is to start its agent, or remove it
    ],
)
def test_one_problem_does_not_cause_redundant_findings(code: str, alone: bool) -> None:
    others = set(codes(PLANTED[code]())) - {code}
    assert not others if alone else others <= {"coordinator-silent"}, others


@pytest.mark.parametrize(
    ("role", "version", "fits"),
    [
        ("coordinator", "1.1.9", False),
        ("coordinator", "1.9.0", True),
        ("agent", "1.1.0", True),
        ("agent", "1.2.9", True),
        ("agent", "1.3.0", False),
    ],
)
def test_a_new_member_may_be_a_newer_coordinator_or_an_older_agent(role: str, version: str, fits: bool) -> None:
    facts = replace(cluster(feature_level="1.2"), host=replace(NEW, role=role, version=version))
    assert ("version-apart" in codes(facts)) is not fits


def test_findings_are_sorted_by_severity() -> None:
    facts = replace(cluster(silent(3), quarantine=(("k", "r"),)), host=replace(HOST, etcd_verdict="warn"))
    ranks = [finding.severity.rank for finding in diagnose(facts)]
    assert ranks == sorted(ranks)
    assert len(set(ranks)) > 1


def test_a_lost_quorum_lists_the_missing_coordinators() -> None:
    (found,) = [finding for finding in diagnose(PLANTED["no-quorum"]()) if finding.code == "no-quorum"]
    assert "only 1 of 3 voters are responding" in found.says
    assert "c2, c3" in found.cure
    assert "cloudless cluster recover" in found.cure


def test_default_addresses_that_nobody_named_are_not_complained_of() -> None:
    stranger = CoordinatorFacts(address="127.0.0.1:8084", error="refused", listed=False)
    assert codes(cluster(stranger)) == []


def test_a_voter_whose_coordinator_has_no_address_is_missed_too() -> None:
    whole = _whole()
    facts = Facts(cluster=replace(whole, coordinators=whole.coordinators[:2]))
    assert codes(facts) == ["coordinator-silent"]


def test_a_coordinator_that_bootstraps_a_cluster_needs_no_peer_to_join() -> None:
    facts = Facts(host=replace(NEW, founds=True), cluster=ClusterFacts(coordinators=(silent(1),)))
    assert codes(facts) == []


def test_an_offset_within_what_asking_took_is_no_skew() -> None:
    assert codes(cluster(coordinator(3, clock_offset_s=2.5, clock_uncertainty_s=2.0))) == []


@pytest.mark.parametrize(
    "hosts",
    [("5.9.0.1",), ("5.9.0.1", "5.9.0.1"), ("100.101.0.1", "fd7a:115c:a1e0::1", "10.8.0.1", "node.example.com")],
)
def test_task_traffic_on_one_host_or_in_a_private_network_is_not_reported(hosts: tuple[str, ...]) -> None:
    assert codes(advertised(*hosts)) == []


# --- the table itself ---


def test_finding_codes_are_unique_and_well_formed() -> None:
    all_codes = [kind.code for _, kinds in GROUPS for kind in kinds]
    assert len(all_codes) == len(set(all_codes))
    assert all(set(code) <= {*string.ascii_lowercase, "-"} for code in all_codes)


def test_every_kind_of_finding_has_a_fix() -> None:
    assert all(kind.cure for kind in KINDS.values())


@pytest.mark.parametrize(("amount", "words"), [(0, "0 B"), (1536, "1.5 KiB"), (3 * GIB, "3.0 GiB")])
def test_sizes_read_well(amount: int, words: str) -> None:
    assert size(amount) == words


@pytest.mark.parametrize(
    ("seconds", "words"), [(0.25, "250 ms"), (60, "60 s"), (600, "10 min"), (36_000, "10 h"), (300_000, "3 days")]
)
def test_durations_read_well(seconds: float, words: str) -> None:
    assert duration(seconds) == words


def test_the_clock_warning_names_the_host():
    (finding,) = diagnose(host(clock_synchronised=False, hostname="laptop"))
    assert "the clock of laptop" in finding.says


def test_a_release_is_old_after_six_months_unless_it_is_newer_than_the_client():
    assert not find_old_release(["0.14.0"], date(2027, 7, 5))
    assert find_old_release([__version__, "99.0.0"], date(2099, 1, 1)) == __version__
    assert not find_old_release(["99.0.0"], date(2099, 1, 1))
