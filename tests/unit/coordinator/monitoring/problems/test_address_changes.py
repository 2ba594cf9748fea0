"""A host that boots with another IP address is named, and no advice replaces it."""

from dataclasses import replace

import pytest

from cloudless.adapters import address_watch
from cloudless.agent.state.self_check import ADDRESS_NOTICE_S, SelfCheck
from cloudless.core.cluster.seeds.host_address import AddressChange
from cloudless.core.monitoring.doctor import Facts, HostFacts, diagnose
from cloudless.core.monitoring.doctor.address_rules import explain_address_changes
from cloudless.core.monitoring.doctor.finding_catalog import create_finding
from cloudless.core.monitoring.doctor.problem_rules import merge_problems
from cloudless.core.monitoring.problems.coordinator_checks import Measurements, check_coordinator
from cloudless.settings import read_agent_settings, read_coordinator_settings
from tests.unit.coordinator.monitoring.problems.self_checks_fixtures import Clock
from tests.unit.core.monitoring.problems.shop import NOW_MS, Shop

OLD, NEW, OTHER = "192.0.2.1", "192.0.2.11", "192.0.2.2"
CHANGE = AddressChange(OLD, NEW)


@pytest.fixture
def boot(monkeypatch, tmp_path):
    def start(ip, read=read_agent_settings, **values):
        monkeypatch.setattr(address_watch, "is_assigned", lambda address: address == ip)
        monkeypatch.setattr(address_watch, "_find_successor", lambda old: ip)
        values = {"NODE_ID": "h1", "DATA_DIR": str(tmp_path), "COORDINATOR_ADDR": f"{OTHER}:7380"} | values
        settings = read({f"CLOUDLESS_{name}": value for name, value in values.items()})
        if settings.advertises_host_name:
            settings = replace(settings, advertise_address=f"{ip}:7070")
        watch = address_watch.AddressWatch(settings)
        watch.record()
        return watch

    return start


@pytest.mark.parametrize(
    ("read", "setting"),
    [
        (read_coordinator_settings, "ADVERTISE_ADDR"),
        (read_coordinator_settings, "RAFT_ADDR"),
        (read_agent_settings, "ADVERTISE_ADDR"),
        (read_agent_settings, "COORDINATOR_ADDR"),
    ],
)
def test_a_change_is_reported_until_the_settings_are_repaired(boot, read, setting):
    boots = [(OLD, OLD), ("", OLD), (NEW, OLD), (NEW, OLD), (NEW, NEW)]
    changes = [boot(ip, read, **{setting: f"{configured}:7380"}).find_change() for ip, configured in boots]
    assert changes == [None, None, CHANGE, CHANGE, None]


def test_an_address_behind_nat_is_not_a_change(boot):
    assert [boot(NEW, ADVERTISE_ADDR=f"{OLD}:7070").find_change() for _ in range(2)] == [None, None]


def test_an_agent_finds_the_coordinator_on_its_own_host(boot):
    seeds = [f"{OLD}:7380", f"{OTHER}:7380"]
    moved = [boot(ip, COORDINATOR_ADDR=",".join(seeds)).list_moved_seeds(seeds) for ip in (OLD, NEW)]
    assert moved == [[], [f"{NEW}:7380"]]


def test_a_detected_address_causes_a_temporary_notice(boot):
    boot(OLD)
    check = SelfCheck(Clock(), lambda: None, float, lambda: None, boot(NEW))
    check.check()
    assert [condition.kind for condition in check.list_conditions()] == ["address-updated"]
    check.clock.now_s += ADDRESS_NOTICE_S
    check.check()
    assert check.list_conditions() == ()
    assert boot(NEW).find_change() is None


@pytest.mark.parametrize("content", [b"", b"[]", b"\xff", b'{"name": true}'])
def test_a_damaged_file_is_replaced(boot, tmp_path, content):
    (tmp_path / address_watch.FILE_NAME).write_bytes(content)
    assert [boot(ip, ADVERTISE_ADDR=f"{OLD}:7070").find_change() for ip in (OLD, NEW)] == [None, CHANGE]


def test_the_doctor_names_the_change_without_a_cluster():
    (finding,) = diagnose(Facts(host=HostFacts(address_changes=(("h1", CHANGE), ("h1", CHANGE)))))
    assert (finding.code, finding.cure) == ("address-changed", CHANGE.fix)


@pytest.mark.parametrize("is_offline", [False, True])
def test_a_moved_host_is_listed_once_and_is_not_to_be_replaced(is_offline):
    shop = Shop()
    shop.set_condition("h1", "address-changed", CHANGE.message, warning=True)
    if is_offline:
        shop.cut_power("h1")
    reported = tuple(check_coordinator(Measurements(coordinator_id="h1", address_change=CHANGE), NOW_MS))
    shop.observed = replace(shop.observed, self_reported=reported, responding=frozenset({"h2", "h3"}))
    problems = shop.problems()
    assert next(iter(problems)) == "address-changed/h1"
    assert problems["coordinator-down/h1"].causes == ("address-changed/h1",)
    probed = [create_finding("coordinator-silent", "h1")]
    findings = explain_address_changes(merge_problems(list(problems.values()), probed), None)
    assert f"from {OLD} to {NEW}" in findings[0].says
    assert "--replace" not in str(problems) + str(findings)
