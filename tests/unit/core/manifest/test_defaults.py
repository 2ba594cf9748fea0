"""A manifest gets the current defaults for the fields that it omits, also if its workload has older ones."""

from dataclasses import replace
from typing import Any

import pytest

from cloudless.core.manifest import diff_values, parse_manifest, to_manifest
from cloudless.core.manifest.defaults import CompletedSpec, complete_spec, fill_defaults
from cloudless.core.model import KillMode, SpreadTopology, WorkloadRecord, WorkloadSpec

TODAY = (SpreadTopology.NODE, True, KillMode.MIXED)
BEFORE = (SpreadTopology.NONE, False, KillMode.CONTROL_GROUP)


def applied(held: WorkloadRecord | None = None, level: str = "0.15", **spec: Any) -> WorkloadRecord:
    document = {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": "web"}}
    manifest = parse_manifest({**document, "spec": ({} if "command" in spec else {"image": "web:1"}) | spec})
    return as_record(complete_spec(manifest.spec, manifest.left_open, held, level))


def as_record(made: CompletedSpec) -> WorkloadRecord:
    return WorkloadRecord(namespace="default", name="web", uid="u", spec=made.spec, defaults_level=made.defaults_level)


def stored_by(level: str, **spec: Any) -> WorkloadRecord:
    """Return the record that a cluster at feature level 0.1 ("") or 0.2 has stored."""
    document = {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": "web"}, "spec": spec}
    parsed = parse_manifest(document).spec
    return as_record(CompletedSpec(fill_defaults(parsed) if level else parsed, level))


def changed(spec: WorkloadSpec) -> tuple[object, ...]:
    return spec.placement.spread_topology, spec.init, spec.kill_mode


def test_a_new_workload_has_todays_defaults() -> None:
    assert changed(applied().spec) == TODAY


@pytest.mark.parametrize("level", ["0.14", "0.15"])
def test_the_next_deployment_applies_the_current_defaults(level: str) -> None:
    stored = stored_by("", image="web:1")
    assert (changed(stored.spec), stored.has_open_ports) == (BEFORE, True)
    renewed = applied(stored, level)
    assert (changed(renewed.spec), renewed.defaults_level, renewed.has_open_ports) == (TODAY, level, False)


@pytest.mark.parametrize("level", ["0.3", "0.10", "0.14"])
def test_a_workload_with_the_current_defaults_keeps_its_record(level: str) -> None:
    stored = replace(applied(), defaults_level=level)
    assert applied(stored) == stored


def test_a_workload_has_private_ports_while_the_feature_level_is_unknown() -> None:
    assert not applied(level="").has_open_ports


def test_a_process_keeps_its_user() -> None:
    stored = stored_by("", command=["run"])
    assert applied(applied(stored, command=["run"]), command=["new"]).spec.security_context.run_as_non_root is None
    assert applied(command=["run"]).spec.security_context.run_as_non_root
    asked = applied(stored, command=["run"], securityContext={"runAsNonRoot": True})
    assert applied(asked, command=["run"]).spec.security_context.run_as_non_root


def test_what_the_manifest_says_counts_in_either_spelling() -> None:
    said = applied(placement={"spread_topology": "none"}, init=False, kill_mode="MIXED")
    assert changed(said.spec) == (SpreadTopology.NONE, False, KillMode.MIXED)


def test_one_task_a_node_is_not_spread() -> None:
    assert applied(mode="PER_NODE").spec.placement.spread_topology is SpreadTopology.NONE


@pytest.mark.parametrize("task", [{"image": "web:1"}, {"command": ["run"]}, {"image": "web:1", "mode": "PER_NODE"}])
def test_a_manifest_that_is_written_and_applied_again_keeps_the_spec(task: dict[str, Any]) -> None:
    for stored in (stored_by("", **task), stored_by("0.2", **task), applied(**task), applied(**task, init=False)):
        again = parse_manifest(to_manifest(stored))
        assert complete_spec(again.spec, again.left_open, stored, "0.15").spec == stored.spec


def test_the_next_deployment_assigns_gpus_that_were_only_counted() -> None:
    gpu = {"image": "web:1", "resources": {"requests": {"gpu": 1}}}
    counting = stored_by("0.2", **gpu)
    assert applied(**gpu).spec.gives_gpus
    assert diff_values(counting.spec, applied(counting, **gpu).spec) == (
        ("resources.requests.gpu (only counted)", "true", "false"),
    )
