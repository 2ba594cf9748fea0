"""A deployment that makes the ports of a service with older defaults private is a risk."""

from dataclasses import replace

import pytest

from cloudless.core.compose.convert.inputs_and_outputs import DeploymentFacts
from cloudless.core.compose.plan.conversion import convert
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.core.compose.safeguards.detached_volumes import VolumeInputs
from cloudless.core.compose.safeguards.facts import FrontEnd, SafeguardFacts
from cloudless.core.compose.safeguards.risk import RiskKind
from cloudless.core.compose.safeguards.table import list_risks
from tests.unit.core.compose.plan.states import desire, observe

EXPOSED = {"web": {"expose": [80]}}


@pytest.fixture
def find(tmp_path):
    def list_closed(defaults_level, after, level="0.15"):
        desired = desire(tmp_path, after)
        conversion = convert(desired.project, DeploymentFacts(feature_level=level))
        observed = observe(desire(tmp_path, EXPOSED))
        web = observed.services["web"]
        services = {"web": replace(web, record=replace(web.record, defaults_level=defaults_level))}
        inputs = VolumeInputs(
            desired=replace(desired, conversion=conversion),
            observed=replace(observed, services=services),
            record=ProjectRecord(name="shop"),
            volumes=[],
            claims={},
        )
        facts = SafeguardFacts(front_end=FrontEnd.CHECKOUT, volumes=inputs, services=list(after))
        return [str(risk) for risk in list_risks(facts) if risk.kind is RiskKind.CLOSED_PORT]

    return list_closed


def test_an_open_port_that_becomes_private_is_a_risk(find):
    assert find("0.2", EXPOSED) == [
        "port 80 of service web would no longer be reachable directly from outside the cluster; outside clients need "
        "`ports` or `x-cloudless.ingress`"
    ]


def test_a_published_or_already_private_port_is_no_risk(find):
    assert find("0.2", {"web": {"ports": ["8080:80"]}}) == []
    assert find("0.3", EXPOSED) == []


def test_there_is_no_risk_until_the_upgrade_is_finished(find):
    assert find("0.2", EXPOSED, level="0.14") == []
