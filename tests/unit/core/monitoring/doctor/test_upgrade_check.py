"""The upgrade check: allowed target versions, health requirements, and the restart order of the coordinators."""

from __future__ import annotations

from dataclasses import replace

import pytest

from cloudless.core.monitoring.doctor.upgrade_check import RunningCoordinator, UpgradeTarget, check_upgrade

CLUSTER = (
    RunningCoordinator(id="c1", version="1.4.2", etcd_version="3.5.30", leader=True),
    RunningCoordinator(id="c2", version="1.4.2", etcd_version="3.5.30", raft_leader=True),
    RunningCoordinator(id="c3", version="1.4.2", etcd_version="3.5.30"),
)


def test_followers_are_first_the_raft_leader_follows_and_the_leader_is_last() -> None:
    judged = check_upgrade(CLUSTER, UpgradeTarget(version="1.5.0"))
    assert judged.allowed
    assert judged.order == ("c3", "c2", "c1")


@pytest.mark.parametrize(
    ("target", "said"),
    [
        (UpgradeTarget(version="1.4.1"), "a downgrade may be unsafe"),
        (UpgradeTarget(version="1.3.0"), "a downgrade may be unsafe"),
        (UpgradeTarget(version="soon"), "is not a valid cloudless version"),
        (UpgradeTarget(version="1.5.0", etcd_version="new"), "not a valid etcd version"),
        (
            UpgradeTarget(version="1.5.0", etcd_version="3.7.1", etcd_obstacles={"3.5.30": "go to 3.6 first"}),
            "c3 runs etcd 3.5.30: go to 3.6 first",
        ),
        (
            UpgradeTarget(version="1.5.0", etcd_version="3.5.4", etcd_verdict="refused", etcd_reason="loses data"),
            "loses data",
        ),
    ],
)
def test_what_cannot_be_is_refused_with_its_reason(target: UpgradeTarget, said: str) -> None:
    judged = check_upgrade(CLUSTER, target)
    assert not judged.allowed
    assert any(said in refusal for refusal in judged.refusals), judged.refusals


@pytest.mark.parametrize(
    ("changed", "said"),
    [
        ({"unhealthy": "does not answer"}, "coordinator c3 is unhealthy: it does not answer"),
        ({"learner": True}, "still a learner"),
        ({"version": ""}, "version (unknown)"),
    ],
)
def test_all_coordinators_must_be_healthy(changed: dict[str, object], said: str) -> None:
    runners = (*CLUSTER[:2], replace(CLUSTER[2], **changed))  # type: ignore[arg-type]
    assert any(said in refusal for refusal in check_upgrade(runners, UpgradeTarget(version="1.5.0")).refusals)


def test_an_etcd_downgrade_must_be_enabled_first_if_no_member_runs_the_older_version() -> None:
    newer = tuple(replace(one, etcd_version="3.6.14") for one in CLUSTER)
    back = UpgradeTarget(version="1.4.2", etcd_version="3.5.33")
    whole = check_upgrade(newer, back)
    assert whole.allowed
    assert any("`etcdctl downgrade enable 3.5`" in note for note in whole.notes)
    mixed = check_upgrade((replace(CLUSTER[0], etcd_version="3.5.33"), *newer[1:]), back)
    assert mixed.order == ("c3", "c2")
    assert not any("downgrade" in note for note in mixed.notes)


def running(*versions: str) -> tuple[RunningCoordinator, ...]:
    return tuple(replace(one, version=version) for one, version in zip(CLUSTER, versions, strict=True))


@pytest.mark.parametrize(
    ("versions", "target", "order"),
    [
        (("1.4.2", "1.4.2", "1.4.2"), "1.5.0", ("c3", "c2", "c1")),
        (("1.4.2", "1.4.2", "1.5.0"), "1.5.0", ("c2", "c1")),
        (("1.4.2", "1.4.2", "1.5.0"), "1.4.2", ("c3",)),
        (("1.5.0", "1.5.0", "1.5.0"), "1.4.2", ("c3", "c2", "c1")),
        (("1.4.2", "1.4.2", "1.4.2"), "1.4.1", ("c3", "c2", "c1")),
        (("1.4.2", "1.4.2", "1.4.2"), "1.9.0", ("c3", "c2", "c1")),
        (("1.4.2", "1.5.0", "1.5.0"), "1.6.0", ("c3", "c2", "c1")),
        (("1.9.0", "1.9.0", "1.4.2"), "1.4.2", ("c2", "c1")),
        (("1.4.2", "1.4.2", "1.4.2"), "2.0.0", ("c3", "c2", "c1")),
    ],
)
def test_from_the_level_up_every_way_is_open(versions: tuple[str, ...], target: str, order: tuple[str, ...]) -> None:
    judged = check_upgrade(running(*versions), UpgradeTarget(version=target), level="1.4")
    assert judged.refusals == ()
    assert judged.order == order


@pytest.mark.parametrize(
    ("versions", "target", "level", "said"),
    [
        (
            ("1.5.0", "1.5.0", "1.5.0"),
            "1.4.2",
            "1.5",
            "can no longer run version 1.4.2 because the upgrade to version 1.5 is finished",
        ),
        (
            ("1.5.0", "1.5.0", "1.5.0"),
            "0.9.0",
            "1.4",
            "can no longer run version 0.9.0 because the upgrade to version 1.4 is finished",
        ),
    ],
)
def test_the_feature_level_says_which_ways_are_closed(
    versions: tuple[str, ...], target: str, level: str, said: str
) -> None:
    refusals = check_upgrade(running(*versions), UpgradeTarget(version=target), level=level).refusals
    assert any(said in refusal for refusal in refusals), refusals


def test_a_mixed_version_cluster_reports_progress_and_the_next_step() -> None:
    judged = check_upgrade(running("1.4.2", "1.4.2", "1.5.0"), UpgradeTarget(version="1.5.0"), {"n1": "1.4.2"}, "1.4")
    assert judged.notes == (
        "the upgrade is in progress: 1 of 3 coordinators run the target version",
        "restart the coordinators one at a time, and wait for `cloudless cluster upgrade --check` "
        "to show the next coordinator before you continue; then upgrade the agents",
    )
    back = check_upgrade(running("1.4.2", "1.4.2", "1.5.0"), UpgradeTarget(version="1.4.2"), {"n1": "1.4.2"}, "1.4")
    assert (
        "this is a downgrade, which is possible because the cluster has not used any features newer than version 1.4"
        in back.notes
    )
    assert not any("then upgrade the agents" in note or "snapshot" in note for note in back.notes)


def test_after_the_coordinators_come_the_agents_and_then_the_end() -> None:
    done = running("1.5.0", "1.5.0", "1.5.0")
    agents = check_upgrade(done, UpgradeTarget(version="1.5.0"), {"n2": "1.4.2", "n1": "1.4.2", "n3": "1.5.0"}, "1.4")
    assert agents.notes[1:] == ("upgrade these agents one at a time: n1, n2",)
    end = check_upgrade(done, UpgradeTarget(version="1.5.0"), {"n1": "1.5.0"}, "1.4")
    assert (
        "`cloudless cluster upgrade --finish` to enable the new features; until then, you can downgrade to version 1.4"
        in end.notes[1]
    )
    finished = check_upgrade(done, UpgradeTarget(version="1.5.0"), {"n1": "1.5.0"}, "1.5")
    assert len(finished.notes) == 1


def test_agents_are_downgraded_before_the_coordinators() -> None:
    done = running("1.5.0", "1.5.0", "1.5.0")
    refusals = check_upgrade(done, UpgradeTarget(version="1.4.2"), {"n1": "1.5.0", "n2": "1.4.2"}, "1.4").refusals
    assert refusals == (
        "the agent on node n1 runs version 1.5.0, which is newer than the target version 1.4.2; downgrade the "
        "agents first",
    )


def test_an_upgrade_of_etcd_under_way_is_finished_before_the_next() -> None:
    mixed = (replace(CLUSTER[0], etcd_version="3.5.29"), *CLUSTER[1:])
    refusals = check_upgrade(mixed, UpgradeTarget(version="1.5.0", etcd_version="3.6.14")).refusals
    assert refusals == ("the cluster runs several etcd versions (3.5.29, 3.5.30); finish that upgrade first",)
    assert check_upgrade(mixed, UpgradeTarget(version="1.4.2", etcd_version="3.5.30")).order == ("c1",)


def test_agents_may_be_older_by_however_much() -> None:
    judged = check_upgrade(CLUSTER, UpgradeTarget(version="1.5.0"), {"n1": "1.4.0", "n2": "0.1.0", "n3": "unknown"})
    assert judged.refusals == ()


def test_a_new_major_version_has_notes_to_read() -> None:
    assert any(
        "read its release notes" in note for note in check_upgrade(CLUSTER, UpgradeTarget(version="2.0.0")).notes
    )
    assert not any(
        "read its release notes" in note for note in check_upgrade(CLUSTER, UpgradeTarget(version="1.9.0")).notes
    )


def test_nothing_is_to_be_done_where_it_runs_already() -> None:
    judged = check_upgrade(CLUSTER, UpgradeTarget(version="1.4.2"))
    assert judged.allowed
    assert (judged.order, judged.notes) == ((), ("all coordinators already run the target version",))


def test_a_small_cluster_gets_a_note_about_blocked_writes() -> None:
    judged = check_upgrade(CLUSTER[:1], UpgradeTarget(version="1.5.0"))
    assert judged.order == ("c1",)
    assert "too few voting members (1)" in judged.notes[0]


def test_an_upgrade_is_rejected_if_no_coordinator_responds() -> None:
    assert not check_upgrade((), UpgradeTarget(version="1.5.0")).allowed


@pytest.mark.parametrize(
    ("level", "agent", "reason"), [("0.13", "0.14.0", "feature level 0.13"), ("0.14", "0.13.0", "node n1 runs version")]
)
def test_an_old_cluster_must_first_reach_the_oldest_supported_level(level, agent, reason):
    cluster = running("0.14.0", "0.14.0", "0.14.0")
    (refusal,) = check_upgrade(cluster, UpgradeTarget(version="1.5.0"), {"n1": agent}, level).refusals
    assert reason in refusal
    assert "docs/guides/upgrade.md" in refusal
    assert check_upgrade(cluster, UpgradeTarget(version="0.14.0"), {"n1": agent}, level).allowed
