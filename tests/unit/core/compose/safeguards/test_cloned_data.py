"""A project chooses once whether services with internet access may use the clone of another project's volume."""

from dataclasses import replace

import pytest

from cloudless.core.compose.plan.project_workloads import ProjectWorkloads
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.core.compose.safeguards.detached_volumes import VolumeInputs
from cloudless.core.compose.safeguards.facts import FrontEnd, SafeguardFacts
from cloudless.core.compose.safeguards.risk import RiskKind
from cloudless.core.compose.safeguards.table import list_risks
from cloudless.core.model import RestoreSource, VolumeRestore
from tests.unit.core.compose.plan.states import desire, observe

CLONED_AT_MS = 1000
OFFLINE = {"db": {"volumes": ["data:/x"], "network_mode": "none"}}
ONLINE = OFFLINE | {"web": {}}


@pytest.fixture
def find(tmp_path):
    """With `removed_at_ms`, the previous services were last changed at that time, and are no longer deployed."""

    def list_problems(before, after, *, source="production", removed_at_ms=0):
        observed = observe(desire(tmp_path, before)) if before else ProjectWorkloads(namespace="shop", services={})
        previous = {
            service: replace(workload.record, created_at_ms=0, updated_at_ms=removed_at_ms)
            for service, workload in observed.services.items()
        }
        inputs = VolumeInputs(
            desired=desire(tmp_path, after),
            observed=replace(observed, services={}) if removed_at_ms else observed,
            record=ProjectRecord(name="shop"),
            volumes=["data"],
            claims={},
        )
        origin = RestoreSource(repository_id="", snapshot_id="s", volume="orders", namespace=source)
        restores = {"data": VolumeRestore(order="o", id="d", source=origin, ordered_at_ms=CLONED_AT_MS)}
        facts = SafeguardFacts(
            front_end=FrontEnd.CHECKOUT, volumes=inputs, services=list(after), previous=previous, restores=restores
        )
        return [risk.problem for risk in list_risks(facts) if risk.kind is RiskKind.CLONED_DATA]

    return list_problems


@pytest.mark.parametrize("before", [{}, OFFLINE, {"web": {}}])
def test_the_first_use_with_internet_access_is_a_risk(find, before):
    (problem,) = find(before, ONLINE)
    assert problem.startswith("volume data is a clone of production/orders, and services with internet access (web)")


@pytest.mark.parametrize("after", [OFFLINE, {"web": {}}])
def test_an_isolated_or_unused_clone_is_no_risk(find, after):
    assert find({}, after) == []


@pytest.mark.parametrize("source", ["", "shop"])
def test_the_own_data_of_a_project_is_no_risk(find, source):
    assert find({}, ONLINE, source=source) == []


def test_the_choice_lasts_as_long_as_the_clone(find):
    assert find(ONLINE, ONLINE | {"worker": {}}) == []
    assert find(ONLINE, ONLINE, removed_at_ms=CLONED_AT_MS + 1) == []
    assert len(find(ONLINE, ONLINE, removed_at_ms=CLONED_AT_MS - 1)) == 1
