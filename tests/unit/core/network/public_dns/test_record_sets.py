"""The cluster changes only the DNS values that it owns or was asked to adopt."""

import pytest

from cloudless.core.network.public_dns.record_sets import Owner, RecordSet, ZoneContents

NAME = "shop.example.com"
CHALLENGE = f"_acme-challenge.{NAME}"
OWN, FOREIGN, NEW = "192.0.2.1", "192.0.2.2", "192.0.2.3"
WILDCARD = RecordSet("*.example.com", "A", (OWN,))


def build_owner(cluster_id="ours", name=f"_cloudless.{NAME}"):
    return RecordSet(name, "TXT", (f'"cluster={cluster_id} since=1"', f'"value={OWN}"'))


def build_zone(*record_sets):
    name_servers = RecordSet("example.com", "NS", ("ns.example.net",))
    return ZoneContents("example.com", (name_servers, *record_sets), Owner("ours", 1))


@pytest.mark.parametrize(
    ("name", "record_sets", "reason"),
    [
        (NAME, [], ""),
        (NAME, [build_owner("theirs")], "another cluster"),
        (NAME, [RecordSet(NAME, "A", (FOREIGN,))], "did not create"),
        (NAME, [WILDCARD], "would hide"),
        (NAME, [WILDCARD, build_owner(name="_cloudless-wildcard.example.com")], ""),
        (CHALLENGE, [WILDCARD], "would hide"),
        (CHALLENGE, [WILDCARD, RecordSet(NAME, "A", (FOREIGN,))], ""),
    ],
)
def test_the_records_that_keep_the_cluster_from_writing(name, record_sets, reason):
    obstacle = build_zone(*record_sets).find_obstacle(name, adopts=False)
    assert reason in obstacle
    assert bool(obstacle) == bool(reason)
    assert ("dns adopt" in obstacle) == (bool(reason) and name == NAME)


def test_a_foreign_value_and_its_ttl_remain_until_the_name_is_adopted():
    zone = build_zone(RecordSet(NAME, "A", (OWN, FOREIGN), 3600), build_owner())
    assert zone.plan_step(NAME, set(), 30)[0].new == RecordSet(NAME, "A", (FOREIGN,), 3600)
    assert zone.plan_swap(NAME, {NEW}, 30)[0].new == RecordSet(NAME, "A", (FOREIGN, NEW), 3600)
    assert zone.plan_step(NAME, {NEW}, 30, adopts=True)[0].new == RecordSet(NAME, "A", (OWN, FOREIGN, NEW), 30)


def test_the_values_of_another_cluster_are_not_owned():
    assert build_zone(RecordSet(NAME, "A", (OWN,)), build_owner("theirs")).list_owned_values(NAME) == set()


def test_a_challenge_is_added_beside_that_of_another_client():
    zone = build_zone(RecordSet(CHALLENGE, "TXT", ('"other"',)))
    assert zone.plan_step(CHALLENGE, {'"own"'}, 30)[0].new.values == ('"other"', '"own"')
