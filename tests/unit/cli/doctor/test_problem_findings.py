"""The doctor shows the same problems as `cloudless status`."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless.cli.doctor import output
from cloudless.cli.doctor.problem_facts import is_list_complete
from cloudless.core.monitoring.doctor import Facts, diagnose, has_trouble
from cloudless.core.monitoring.doctor.problem_rules import FALLBACK_FINDINGS, merge_problems
from cloudless.core.monitoring.problems.catalog import KINDS, build_problem
from cloudless.rpc.v1.cluster_pb2 import GetStatusResponse
from tests.unit.core.monitoring.doctor.diagnosis_fixtures import PLANTED, codes, coordinator, silent


def problem(kind, subject="", **fields):
    return replace(build_problem(kind, subject, f"{kind} occurred", f"Repair {subject}."), **fields)


@pytest.mark.parametrize("probed", ["coordinator-silent", "nospace", "no-quorum", "disk-full"])
def test_every_problem_appears_with_its_own_message(probed):
    problems = tuple(problem(kind, subject) for kind in KINDS for subject in ("", "c3"))
    findings = diagnose(Facts(cluster=replace(PLANTED[probed]().cluster, problems=problems)))
    assert {(p.id, p.message) for p in problems} <= {(finding.problem_id, finding.says) for finding in findings}


@pytest.mark.parametrize("code", sorted(FALLBACK_FINDINGS))
def test_a_complete_list_replaces_the_fallback_rules(code):
    assert code not in codes(Facts(cluster=replace(PLANTED[code]().cluster, problems_complete=True)))


def test_the_list_is_incomplete_with_an_isolated_coordinator():
    assert is_list_complete([coordinator(1), silent(2)], [])
    assert not is_list_complete([coordinator(1), coordinator(2, health="unavailable")], [])


def test_the_list_is_incomplete_if_a_rule_has_failed():
    assert not is_list_complete([coordinator(1)], [GetStatusResponse(cluster_problems=[{"kind": "rule-failed"}])])


def test_an_expired_certificate_keeps_its_finding_and_exit_code():
    (finding,) = findings = merge_problems([problem("certificate-expired", "shop/example.com")], [])
    assert (finding.code, finding.subject, has_trouble(findings)) == ("certificate-expired", "example.com", True)


def test_the_text_groups_consequences_and_lists_silenced_problems_last(capsys, monkeypatch):
    monkeypatch.setattr(output, "is_color_enabled", lambda options: False)
    problems = [
        problem("route-failing", "old/web", silenced_until_ms=60_000, silence_reason="retired"),
        problem("workload-waiting", "shop/db", severity="critical", group="node-offline/h1"),
        problem("node-offline", "h1", group="node-offline/h1"),
    ]
    output.show_findings(SimpleNamespace(output="table"), merge_problems(problems, []), ["this host"])
    printed = capsys.readouterr()
    assert printed.err.startswith("checked this host: 2 critical\n")
    assert printed.out.splitlines()[:8] == [
        "critical node-offline occurred  [nodes-offline]",
        "         fix: Repair h1.",
        "         problem ID: node-offline/h1",
        "         also: workload-waiting occurred  [tasks-unwell]",
        "               fix: Repair shop/db.",
        "",
        "critical route-failing occurred  [tasks-unwell]",
        "         silenced until 1970-01-01 00:01 UTC: retired",
    ]
