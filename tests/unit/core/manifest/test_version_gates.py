"""A manifest field that the previous release lacks waits for the feature level and for a current agent."""

import dataclasses
import typing

import pytest

from cloudless import __version__
from cloudless.agent.node_description import detect_features
from cloudless.core.manifest import version_gates
from cloudless.core.manifest.declarations import SPEC
from cloudless.core.manifest.defaults import complete_spec
from cloudless.core.manifest.fields.declaration import Since, locate_fields
from cloudless.core.model import WorkloadSpec
from cloudless.core.scheduling.required_features import needed_features
from cloudless.core.tasks.node_features import NEWEST_FIELDS, field_feature_of
from cloudless.core.versions import format_level, level_of, parse_version
from cloudless.errors import InvalidSpec
from tests.simulation.known_fields import read_known
from tests.unit.core.manifest.samples import FULL, read

CURRENT = level_of(__version__)
PREVIOUS = format_level((parse_version(__version__)[0], parse_version(__version__)[1] - 1))
FIELDS = {located.path: located for located in locate_fields(SPEC)}
UNGATED = {"WorkloadRecord.spec.pre_deploy.has_explicit_timeout"}
"""The previous release treats every timeout as explicit, so ignoring this attribute is correct."""


def list_attributes(hint, path):
    """Yield the path of each attribute of the dataclasses in a type."""
    for argument in typing.get_args(hint):
        yield from list_attributes(argument, path)
    for name, inner in typing.get_type_hints(hint).items() if dataclasses.is_dataclass(hint) else ():
        if name != "unknown_fields":
            yield f"{path}.{name}"
            yield from list_attributes(inner, f"{path}.{name}")


def test_each_attribute_that_the_previous_release_lacks_belongs_to_a_gated_field():
    gated = " ".join(str(located.field.attribute) for located in FIELDS.values() if located.field.gates)
    known = read_known(PREVIOUS)
    new = {path for path in list_attributes(WorkloadSpec, "WorkloadRecord.spec") if path not in known} - UNGATED
    outermost = (path for path in new if path.rpartition(".")[0] not in new)
    assert [path for path in outermost if path.rpartition(".")[2] not in gated] == []


def test_only_fields_of_this_release_have_a_gate():
    assert {gate.release for located in FIELDS.values() for gate in located.field.gates} <= {CURRENT}
    assert field_feature_of(CURRENT) == NEWEST_FIELDS


@pytest.mark.parametrize("affects_agents", [True, False])
def test_a_gated_field_waits_for_the_feature_level_and_a_current_agent(monkeypatch, affects_agents):
    gate = Since(CURRENT, affects_agents=affects_agents)
    monkeypatch.setattr(version_gates, "_GATES", [(FIELDS["volumes[].noCopy"], gate)])
    plain, _ = read({"image": "i", "volumes": [{"name": "a", "mountPath": "/a"}]})
    spec, _ = read({"image": "i", "volumes": [{"name": "a", "mountPath": "/a", "noCopy": True}]})
    with pytest.raises(InvalidSpec, match=rf"spec.volumes\[0\].noCopy: this field requires feature level {CURRENT}"):
        complete_spec(spec, (), None, PREVIOUS)
    assert complete_spec(spec, (), None, CURRENT).spec == spec
    assert needed_features(spec) == ((NEWEST_FIELDS,) if affects_agents else ())
    assert (complete_spec(plain, (), None, PREVIOUS).spec, needed_features(plain)) == (plain, ())


async def test_agents_report_the_capabilities_that_only_a_0_14_coordinator_requires():
    features = await detect_features({}, "")
    releases = "0.2 0.3 0.4 0.6 0.7 0.8 0.9 0.10 0.11 0.12 0.13 0.14".split()
    required = {"keep-volumes", "configs", "service-map", *(f"fields-of-{release}" for release in releases)}
    assert {name for name, fault in features.items() if not fault} >= required
    assert required.isdisjoint(needed_features(FULL))
