"""Schedules, manual runs and pre-deploy steps on a running cluster, through the CLI."""

import json

import pytest

from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import manifest_of

pytestmark = pytest.mark.integration


def apply(cluster, tmp_path, **spec):
    path = tmp_path / "job.yaml"
    path.write_text(manifest_of("job", **spec))
    return run_cli(cluster, "workload", "apply", "-f", path, "--wait")


def list_results(cluster):
    runs = json.loads(must(run_cli(cluster, "workload", "runs", "job", "-o", "json")))
    return [(run["trigger"], run["state"], run.get("exitCode")) for run in runs]


def test_manual_runs_of_a_scheduled_workload_have_exit_codes_and_logs(cluster, tmp_path):
    spec = {"command": ["sh", "-c"], "args": ["echo no report; exit 3"], "schedule": {"cron": "0 0 29 2 *"}}
    assert "workload/job: scheduled" in must(apply(cluster, tmp_path, **spec))
    failed = run_cli(cluster, "workload", "run", "job", "--wait")
    assert (failed.code, "no report" in failed.text) == (10, True), failed.text
    assert "custom" in must(run_cli(cluster, "workload", "run", "job", "--wait", "--", "echo custom"))
    assert list_results(cluster) == [("MANUAL", "FAILED", 3), ("MANUAL", "SUCCEEDED", 0)]
    assert must(run_cli(cluster, "workload", "runs", "job", "--logs", "1")) == "no report\n"
    assert "next in" in must(run_cli(cluster, "workload", "list"))
    assert "run 1 of default/job failed" in must(run_cli(cluster, "workload", "explain", "job"))


def test_a_failed_pre_deploy_step_shows_its_output_and_keeps_the_old_task(cluster, tmp_path):
    must(apply(cluster, tmp_path, preDeploy=[{"command": ["true"]}]))
    (old,) = cluster.tasks("job")
    failed = apply(cluster, tmp_path, preDeploy=[{"command": ["sh", "-c", "echo no such table; exit 4"]}])
    assert failed.code == 10
    assert "no such table" in failed.text
    assert "pre-deploy step 1 failed" in failed.text
    assert [task.desired.id for task in cluster.tasks("job")] == [old.desired.id]
    assert list_results(cluster) == [("PRE_DEPLOY", "SUCCEEDED", 0), ("PRE_DEPLOY", "FAILED", 4)]
