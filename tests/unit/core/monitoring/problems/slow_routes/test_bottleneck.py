"""The verdict for a slow route. The readings resemble those of real cgroups with the same causes."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.compose_labels import PROJECT_LABEL, SERVICE_ANNOTATION
from cloudless.core.model import (
    BackupAttempt,
    BackupOperation,
    BackupRepository,
    Bottleneck,
    ComposeProjectRecord,
    ReleaseSummary,
    ServiceChange,
    TaskState,
    UsualTimes,
    Verdict,
    VolumeProtection,
    VolumeRecord,
    VolumeStandby,
)
from cloudless.core.model.task import CrashHistory
from cloudless.core.monitoring.problems.routes.route_facts import RouteFacts
from cloudless.core.monitoring.problems.slow_routes.bottleneck import find_bottleneck
from cloudless.core.monitoring.problems.slow_routes.description import BottleneckDescription
from cloudless.core.monitoring.problems.slow_routes.readings import NodeSeries, Readings
from cloudless.core.monitoring.problems.slow_routes.slow_period import select_slowdown
from cloudless.core.monitoring.usage_history.series import ABSENT, CPU, MEMORY, MINUTE_MS, NODE, SeriesKey
from cloudless.core.monitoring.usage_history.shortages import (
    CPU_PRESSURE,
    CPU_STEAL,
    CPU_THROTTLED,
    DISK_BYTES,
    IO_PRESSURE,
    MEMORY_LIMIT_REFAULTS,
    MEMORY_PRESSURE,
    SHORTAGE_METRICS,
)
from cloudless.core.tasks.crash_history import FailureReason
from cloudless.core.tasks.resource_usage import UNKNOWN
from tests.unit.core.monitoring.problems.shop import NOW_MS
from tests.unit.core.monitoring.problems.slow_routes.store import DB, HOG, WEB, WORKER, build_store
from tests.unit.core.monitoring.problems.slow_routes.traffic import FAST, SLOW, build_minutes

START_MS = NOW_MS + 60 * MINUTE_MS
SINCE_MS = START_MS + 10 * MINUTE_MS
PRESSURES = (CPU_PRESSURE, MEMORY_PRESSURE, IO_PRESSURE)
NO_TASK_PRESSURE = {(owner, metric): (UNKNOWN, UNKNOWN) for owner in (WEB, DB, WORKER) for metric in PRESSURES}
NO_PRESSURE = NO_TASK_PRESSURE | {(NODE, metric): (UNKNOWN, UNKNOWN) for metric in PRESSURES}
THROTTLED_DB = {(DB, CPU_THROTTLED): (2, 100), (DB, CPU_PRESSURE): (1, 90), (NODE, CPU_PRESSURE): (3, 60)}
BUSY_NEIGHBOR = {(WEB, CPU_PRESSURE): (1, 51), (HOG, CPU): (ABSENT, 1900), (HOG, CPU_PRESSURE): (ABSENT, 80)}
SLOW_DISK = {(DB, IO_PRESSURE): (2, 90), (DB, DISK_BYTES): (9e5, 1e5)}


def diagnose(shop, values, *, has_baseline=True, previous=None):
    """`values` has the readings before and during the slowdown. All others are 0."""
    quiet = {
        (owner, metric): (0, 0) for owner in (NODE, WEB, DB, WORKER) for metric in (CPU, MEMORY, *SHORTAGE_METRICS)
    }
    del quiet[NODE, DISK_BYTES]  # A host has no such series.
    series = {
        SeriesKey(owner, "", metric): [before] * 10 + [during] * 5
        for (owner, metric), (before, during) in (quiet | values).items()
    }
    period = select_slowdown(build_minutes([FAST] * 10 + [SLOW] * 5, START_MS), UsualTimes(p95_ms=160))
    readings = Readings(NodeSeries(START_MS, {"h1": series}), period if has_baseline else period._replace(baseline=()))
    return find_bottleneck(RouteFacts(shop.view, (), NOW_MS), get_web(shop), readings, previous)


def get_web(shop):
    return shop.view.workloads["shop", "web"].record


def describe(shop, values, namespaces=("shop", "batch")):
    return BottleneckDescription(shop.view, get_web(shop), diagnose(shop, values), namespaces.__contains__)


CASES = {
    "a CPU limit": (THROTTLED_DB, "cpu-limit", DB),
    "short bursts at a CPU limit": ({(DB, CPU_THROTTLED): (0, 15), (DB, CPU_PRESSURE): (0, 20)}, "cpu-limit", DB),
    "a busy neighbor": (BUSY_NEIGHBOR, "host-cpu", WEB),
    "a neighbor and constant throttling": (
        {(DB, CPU_THROTTLED): (55, 55), (DB, CPU_PRESSURE): (15, 60)},
        "host-cpu",
        DB,
    ),
    "more load on a service that is always throttled": (
        {(DB, CPU_THROTTLED): (90, 100), (DB, CPU_PRESSURE): (15, 80)},
        "cpu-limit",
        DB,
    ),
    "more load on a service that uses its whole limit": (
        {(DB, CPU_THROTTLED): (60, 70), (DB, CPU_PRESSURE): (15, 60), (DB, CPU): (440, 480)},
        "cpu-limit",
        DB,
    ),
    "steal time": ({(NODE, CPU_STEAL): (1, 40), (WEB, CPU_PRESSURE): (1, 30)}, "cpu-steal", WEB),
    "steal time, which tasks do not see as pressure": (
        {(NODE, CPU_STEAL): (1, 40), (DB, CPU): (300, 300)},
        "cpu-steal",
        DB,
    ),
    "steal time and idle services": ({(NODE, CPU_STEAL): (1, 40)}, "none", ""),
    "a busy host and idle services": (NO_TASK_PRESSURE | {(NODE, CPU_PRESSURE): (0, 60)}, "unknown", WEB),
    "a busy host and a busy service": (
        NO_TASK_PRESSURE | {(NODE, CPU_PRESSURE): (0, 60), (DB, CPU): (90, 80)},
        "host-cpu",
        DB,
    ),
    "a slow disk": (SLOW_DISK, "disk", DB),
    "a slow disk and constant throttling": (SLOW_DISK | {(DB, CPU_THROTTLED): (95, 100)}, "disk", DB),
    "thrashing": (
        {(DB, IO_PRESSURE): (0, 30), (DB, MEMORY_PRESSURE): (0, 3), (DB, MEMORY_LIMIT_REFAULTS): (0, 58e6)},
        "memory-limit",
        DB,
    ),
    "reclaim at the limit": ({(DB, MEMORY_PRESSURE): (0, 30), (DB, MEMORY): (2e8, 2.6e8)}, "memory-limit", DB),
    "a host that swaps": ({(WEB, MEMORY_PRESSURE): (0, 30), (WEB, IO_PRESSURE): (0, 60)}, "host-memory", WEB),
    "a slow query": ({(DB, CPU): (20, 400)}, "none", ""),
    "a slow query on a host that is always a little busy": ({(WEB, CPU_PRESSURE): (14, 16)}, "none", ""),
    "a slow query in a database that always waits for fsync": ({(DB, IO_PRESSURE): (28, 30)}, "none", ""),
    "a slow disk under a database that is always larger than its cache": (
        {(DB, IO_PRESSURE): (5, 80), (DB, MEMORY_PRESSURE): (1, 20), (DB, MEMORY_LIMIT_REFAULTS): (3e6, 2e6)},
        "disk",
        DB,
    ),
    "only other processes wait": ({(NODE, IO_PRESSURE): (0, 80)}, "none", ""),
    "a worker that is always throttled": ({(WORKER, CPU_THROTTLED): (100, 100)}, "none", ""),
    "no pressure at all": (NO_PRESSURE, "unknown", WEB),
    "no pressure, but throttling": (THROTTLED_DB | NO_PRESSURE, "cpu-limit", DB),
    "only usage": (NO_PRESSURE | {(DB, CPU_THROTTLED): (UNKNOWN, UNKNOWN), (DB, CPU): (50, 495)}, "cpu-limit", DB),
    "only the host's pressure, which is low": (NO_TASK_PRESSURE, "none", ""),
    "only the host's pressure, which is high": (NO_TASK_PRESSURE | {(NODE, IO_PRESSURE): (0, 80)}, "disk", WEB),
    "the host's pressure comes from a throttled neighbor": (
        NO_TASK_PRESSURE | {(NODE, CPU_PRESSURE): (0, 60), (HOG, CPU_THROTTLED): (0, 100), (DB, CPU): (90, 80)},
        "unknown",
        WEB,
    ),
}


@pytest.mark.parametrize(("values", "verdict", "service"), CASES.values(), ids=CASES)
def test_the_verdict_names_the_resource_and_the_service(values, verdict, service):
    bottleneck = diagnose(build_store(), values)
    assert (bottleneck.verdict, bottleneck.service, bottleneck.node_id) == (verdict, service, "h1" if service else "")


def test_a_dependency_on_a_node_without_readings_is_unknown():
    shop = build_store()
    shop.add("cache", on="h2")
    assert describe(shop, {}).message.endswith("unknown, because h2 has not reported readings of shop/cache yet")


@pytest.mark.parametrize(
    ("usage", "pressure", "reason", "fix"),
    [
        pytest.param(50, UNKNOWN, "h1 cannot measure what shop/db waits for", "Enable pressure", id="no support"),
        pytest.param(ABSENT, ABSENT, "h1 has not reported readings of shop/db yet", "Wait", id="a failover"),
        pytest.param(UNKNOWN, UNKNOWN, "h1 has not reported readings of shop/db yet", "Wait", id="a first sample"),
        pytest.param(50, ABSENT, "h1 has not reported readings of shop/db yet", "Wait", id="a restart of the agent"),
    ],
)
def test_an_unknown_verdict_says_why_readings_are_missing(usage, pressure, reason, fix):
    values = {(DB, metric): (pressure, pressure) for metric in PRESSURES}
    description = describe(build_store(), values | {(DB, CPU): (usage, usage), (NODE, IO_PRESSURE): (15, 15)})
    assert description.message == f"the bottleneck is unknown, because {reason}"
    assert description.fix.startswith(fix)


def test_the_fix_does_not_refer_to_the_doctor_that_prints_it():
    fix = describe(build_store(), {}).fix
    assert "doctor" not in fix
    assert "--requests --slower-than 1s" in fix


def test_a_project_without_depends_on_has_possible_dependencies():
    assert describe(build_store(declared=False), THROTTLED_DB).message == (
        "its possible dependency shop/db has reached its CPU limit of 0.5"
    )


def test_a_busy_worker_of_the_same_project_is_the_neighbor_and_not_the_victim():
    values = {(WORKER, CPU): (10, 1900), (WORKER, CPU_PRESSURE): (0, 80), (DB, CPU_PRESSURE): (0, 30)}
    assert describe(build_store(declared=False), values).message == (
        "its possible dependency shop/db is waiting for the CPU of h1; its neighbor shop/worker is using much of it"
    )


def test_a_shortage_that_was_always_there_is_marked():
    assert describe(build_store(), {(DB, IO_PRESSURE): (60, 62)}).message.endswith("h1, as before the slowdown")


def test_the_verdict_remains_when_the_readings_before_the_slowdown_have_expired():
    values = {(DB, IO_PRESSURE): (0, 15), (DB, CPU_THROTTLED): (90, 90)}
    previous = Bottleneck(verdict="disk", service=DB)
    assert diagnose(build_store(), values, has_baseline=False, previous=previous).verdict == "disk"


@pytest.mark.parametrize(
    ("values", "previous"),
    [
        ({(DB, IO_PRESSURE): (0, 30)}, Bottleneck(verdict="none")),
        ({(DB, IO_PRESSURE): (0, 60)}, Bottleneck(verdict="disk", service=DB, node_id="h1", is_unchanged=True)),
        ({(WORKER, IO_PRESSURE): (0, 90)}, Bottleneck(verdict="disk", service=WORKER, node_id="h1", is_assumed=True)),
    ],
)
def test_neither_time_nor_a_restart_of_the_agent_changes_the_verdict(values, previous):
    assert diagnose(build_store(), values, has_baseline=False, previous=previous) == previous
    assert diagnose(build_store(), forget_earlier_readings(values), previous=previous) == previous


def forget_earlier_readings(values):
    """An agent does not save the shortage series, so they are ABSENT before its restart."""
    quiet = {(owner, metric): (0, 0) for owner in (NODE, WEB, DB, WORKER) for metric in SHORTAGE_METRICS}
    return {key: (ABSENT, during) for key, (_, during) in (quiet | values).items()}


@pytest.mark.parametrize(
    ("values", "neighbors"),
    [
        pytest.param(BUSY_NEIGHBOR | {(NODE, CPU): (1500, 2000), (HOG, CPU): (0, 400)}, [HOG], id="the last free CPU"),
        pytest.param(BUSY_NEIGHBOR | {(NODE, CPU): (100, 2000), (HOG, CPU): (20, 250)}, [], id="a build on the host"),
        pytest.param(BUSY_NEIGHBOR | {(NODE, CPU): (100, 8000), (HOG, CPU): (ABSENT, 700)}, [HOG], id="a large host"),
        pytest.param(BUSY_NEIGHBOR | {(WEB, CPU): (50, 1200), (HOG, CPU): (ABSENT, 700)}, [HOG], id="a busier site"),
        pytest.param(SLOW_DISK | {(HOG, DISK_BYTES): (2e6, 2e6)}, [], id="steady disk traffic"),
        pytest.param(SLOW_DISK | {(HOG, DISK_BYTES): (2e6, 9e7)}, [HOG], id="new disk traffic"),
    ],
)
def test_a_neighbor_is_named_only_if_it_explains_the_shortage(values, neighbors):
    assert [coincidence.name for coincidence in diagnose(build_store(), values).coincidences] == neighbors


def test_an_out_of_memory_kill_needs_no_readings():
    shop = build_store()
    crash = CrashHistory(count=1, last_at_ms=SINCE_MS + MINUTE_MS, reason=FailureReason.OUT_OF_MEMORY)
    shop.report("db", TaskState.RUNNING, crash_history=crash)
    assert diagnose(shop, NO_PRESSURE).verdict == "memory-limit"


def test_the_fix_names_the_key_that_the_user_has_written():
    shop = build_store()
    assert describe(shop, THROTTLED_DB).fix.startswith("Raise or remove `resources.limits.cpu` of shop/db")
    make_compose_service(shop, "db")
    assert describe(shop, THROTTLED_DB).fix.startswith("Raise or remove `cpus`")


def test_a_neighbor_in_another_namespace_is_named_only_to_those_who_may_see_it():
    shop = build_store()
    visible, hidden = describe(shop, BUSY_NEIGHBOR), describe(shop, BUSY_NEIGHBOR, ["shop"])
    assert HOG in visible.message
    assert HOG in visible.fix
    assert "a service of another project" in hidden.message
    assert "batch" not in repr((hidden.message, hidden.fix, hidden.coincidences))


@pytest.mark.parametrize(
    ("operation", "is_named"),
    [
        (BackupOperation(node_id="h1", attempt=BackupAttempt(id="a", started_at_ms=SINCE_MS)), True),
        (BackupOperation(node_id="h1", finished_at_ms=SINCE_MS + MINUTE_MS), True),
        (BackupOperation(node_id="h1", finished_at_ms=START_MS), False),
        (BackupOperation(node_id="h2", attempt=BackupAttempt(id="a", started_at_ms=SINCE_MS)), False),
    ],
)
def test_a_backup_on_the_same_node_coincides(operation, is_named):
    shop = build_store()
    repository = BackupRepository(namespace="batch", id="r", target="t", volume="files", backup=operation)
    shop.cluster.put(keys.backup_repository("batch", "r"), repository)
    assert ("a backup of volume batch/files" in describe(shop, SLOW_DISK).message) == is_named
    assert "batch" not in describe(shop, SLOW_DISK, ["shop"]).message


@pytest.mark.parametrize(
    ("end_ms", "verdict", "coincidences"),
    [(SINCE_MS + MINUTE_MS, Verdict.HOST_MEMORY, []), (START_MS, Verdict.HOST_CPU, ["backup"])],
)
def test_a_route_that_was_slow_during_a_shortage_was_short_of_memory(end_ms, verdict, coincidences):
    shop = build_store()
    backup = BackupOperation(node_id="h1", finished_at_ms=SINCE_MS + MINUTE_MS)
    repository = BackupRepository(namespace="batch", id="r", target="t", volume="files", backup=backup)
    shop.cluster.put(keys.backup_repository("batch", "r"), repository)
    shop.record_memory_recovery("h1", end_ms)
    bottleneck = diagnose(shop, {(WEB, CPU_PRESSURE): (1, 51)})
    assert (bottleneck.verdict, [other.kind for other in bottleneck.coincidences]) == (verdict, coincidences)


@pytest.mark.parametrize(("snapshot_id", "is_named"), [("", True), ("s1", False)])
def test_the_first_copy_of_a_standby_coincides(snapshot_id, is_named):
    shop = build_store()
    volume = VolumeRecord(namespace="shop", name="data", id="v", node_id="h1", protection=VolumeProtection())
    shop.cluster.put(keys.volume("shop", "data"), volume)
    standby = VolumeStandby(namespace="shop", name="data", node_id="h2", snapshot_id=snapshot_id)
    shop.cluster.put(keys.volume_standby("shop", "data"), standby)
    assert ("the first copy of volume shop/data" in describe(shop, SLOW_DISK).message) == is_named


@pytest.mark.parametrize(
    ("ages_minutes", "is_named", "can_roll_back"),
    [([500, 29], True, True), ([500, 31], False, False), ([10], False, False), ([500, 5, -3], True, False)],
)
def test_a_release_shortly_before_the_slowdown_coincides(ages_minutes, is_named, can_roll_back):
    shop, changes = build_store(), (ServiceChange(service="web", action="changed"),)
    make_compose_service(shop, "web")
    releases = tuple(
        ReleaseSummary(number=number, created_at_ms=SINCE_MS - age * MINUTE_MS, changes=changes)
        for number, age in enumerate(ages_minutes, start=1)
    )
    shop.cluster.put(keys.project("shop"), ComposeProjectRecord(namespace="shop", releases=releases))
    description = describe(shop, {})
    assert description.message == "no resource is short" + "; this started soon after release 2 of shop" * is_named
    assert ("`cloudless compose rollback -p shop`" in description.fix) == can_roll_back


def make_compose_service(shop, name):
    record = shop.view.workloads["shop", name].record
    shop.cluster.add_workload(replace(record, labels={PROJECT_LABEL: "shop"}, annotations={SERVICE_ANNOTATION: name}))
