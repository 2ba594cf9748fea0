"""The order, the grouping and the silences of the problem list."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import AutopilotStatus, Route, RouteTls, Silence, SilenceList
from cloudless.core.monitoring.cluster_problem import CRITICAL, ERROR, WARNING
from cloudless.core.monitoring.problem_groups.arrangement import truncate_problems
from cloudless.core.monitoring.problem_groups.silences import SILENCES_PER_NAMESPACE_MAX, add_silence, build_silence
from cloudless.errors import Conflict
from tests.unit.core.monitoring.notifications.planner_fixtures import CRASH, FAILING, LAG, OFFLINE, problem
from tests.unit.core.monitoring.problem_groups.groups_fixtures import arrange, list_unsilenced
from tests.unit.core.monitoring.problems.shop import NOW_MS, Shop

DATABASE = problem("workload-waiting", "shop/db", CRITICAL, causes=[OFFLINE.id])


@pytest.fixture
def shop():
    return Shop()


def silence(shop, *problems):
    created = replace(build_silence(problems[0], arrange(shop, *problems)), until_ms=NOW_MS + 1)
    shop.cluster.put(keys.SILENCES, SilenceList(silences=(created,)))


def test_a_dead_host_is_one_entry_that_names_the_site_and_comes_first(shop):
    record = shop.view.workloads["shop", "db"].record
    service = replace(record.spec.service, routes=(Route(hosts=("db.example.com",), tls=RouteTls.NONE),))
    shop.cluster.add_workload(replace(record, spec=replace(record.spec, service=service)))
    shop.cut_power("h1")
    older = replace(problem("run-failed", "shop/report"), since_ms=1)
    listed = arrange(shop, older, FAILING, replace(LAG, causes=(OFFLINE.id,)), *shop.problems().values())
    assert [(root.group_severity, root.headline) for root in listed if root.group == root.id] == [
        (CRITICAL, "db.example.com and shop.example.com are down: node h1 is offline"),
        (ERROR, older.message),
    ]
    assert [kept.id for kept in truncate_problems(listed, 2)] == [OFFLINE.id, older.id]


def test_causes_that_form_a_cycle_are_one_group(shop):
    listed = arrange(shop, replace(CRASH, causes=(LAG.id,)), replace(LAG, causes=(CRASH.id,)))
    assert [member.group for member in listed] == [LAG.id] * 2


def test_a_silence_covers_consequences_but_no_further_outage_and_expires(shop):
    silence(shop, OFFLINE, DATABASE)
    assert list_unsilenced(shop, OFFLINE, DATABASE, CRASH) == []
    assert arrange(shop, OFFLINE, DATABASE, LAG)[0].id == LAG.id
    assert list_unsilenced(shop, OFFLINE, DATABASE, FAILING) == [OFFLINE.id, FAILING.id]
    shop.now_ms += 1
    assert list_unsilenced(shop, OFFLINE) == [OFFLINE.id]


def test_a_silenced_warning_covers_other_kinds_of_its_fault_but_no_higher_severity(shop):
    silence(shop, problem("certificate-failing", "shop/a", WARNING))
    for severity, count in ((WARNING, 0), (ERROR, 1), (CRITICAL, 1)):
        assert len(list_unsilenced(shop, problem("certificate-expiring", "shop/a", severity))) == count


def test_a_silence_does_not_reach_into_another_namespace(shop):
    other = problem("workload-degraded", "blog/web", causes=[CRASH.id])
    silence(shop, CRASH, other)
    assert other.id in list_unsilenced(shop, CRASH, other)


def test_one_namespace_cannot_use_up_all_silences():
    silences = [Silence(problem_id="p", fault=str(n), namespace="shop") for n in range(SILENCES_PER_NAMESPACE_MAX + 1)]
    full = SilenceList(silences=tuple(silences[1:]))
    assert add_silence(full, silences[-1]) == full
    assert len(add_silence(full, replace(silences[0], namespace="blog")).silences) == len(silences)
    with pytest.raises(Conflict, match="at most 20"):
        add_silence(full, silences[0])


@pytest.mark.parametrize(
    ("voters", "status", "warns"),
    [
        (["h2"], AutopilotStatus(), False),
        (["h2"], AutopilotStatus(voters_peak=1, doing="h3 added as a learner"), False),
        (["h2"], AutopilotStatus(voters_peak=3), True),
        (["h2"], AutopilotStatus(doing="h3 promoted to voter"), True),
        (["h2", "h3"], AutopilotStatus(voters_peak=1), True),
    ],
)
def test_one_voter_is_a_problem_only_if_the_cluster_has_shrunk(shop, voters, status, warns):
    shop.cluster.put(keys.AUTOPILOT_STATUS, status)
    shop.observed = replace(shop.observed, voters=frozenset(voters))
    assert ("few-voters" in shop.problems()) == warns
