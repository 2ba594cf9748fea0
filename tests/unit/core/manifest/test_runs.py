"""The `schedule` and `preDeploy` sections of a manifest."""

import pytest

from cloudless.core.manifest.redaction.spec_redaction import redact_spec, restore_redacted_values
from cloudless.core.model import RestartCondition
from tests.unit.core.manifest.samples import read

DAILY = {"schedule": {"cron": "@daily"}}
EXEC = {"image": "db", "sidecarOf": {"workload": "db", "exec": True}}
HOOK = {"preDeploy": [{"args": ["migrate"]}]}


def test_a_scheduled_workload_is_not_restarted_by_default():
    spec, problems = read({"command": ["a"], **DAILY})
    assert (problems, spec.restart_policy.condition) == ([], RestartCondition.NEVER)


@pytest.mark.parametrize(
    ("fields", "path"),
    [
        ({"schedule": {}}, "schedule.cron"),
        ({"schedule": "@daily"}, "schedule"),
        ({"schedule": {"cron": "0 25 * * *"}}, "schedule.cron"),
        ({"schedule": {"cron": "@daily", "timeZone": "Mars"}}, "schedule.timeZone"),
        ({**DAILY, "replicas": 2}, "replicas"),
        ({**DAILY, "restartPolicy": "ALWAYS"}, "restartPolicy.policy"),
        ({**DAILY, "ports": [{"name": "http"}]}, "ports"),
        ({**DAILY, **HOOK}, "preDeploy"),
        ({**HOOK, "mode": "PER_NODE"}, "preDeploy"),
        (EXEC, "sidecarOf.exec"),
        ({**DAILY, **EXEC, "restartPolicy": "ON_FAILURE"}, "restartPolicy.policy"),
        ({**DAILY, **EXEC, "securityContext": {"runAsNonRoot": True}}, "securityContext"),
        ({**DAILY, **EXEC, "tmpfs": {"/run": ""}}, "tmpfs"),
        ({"preDeploy": [{}]}, "preDeploy[0]"),
        ({"preDeploy": [{"args": ["a"], "runAsUser": 0}]}, "preDeploy[0].runAsUser"),
    ],
)
def test_invalid_fields_are_reported(fields, path):
    assert [problem.partition(": ")[0] for problem in read({"command": ["a"], **fields})[1]] == [f"spec.{path}"]


def test_passwords_in_steps_are_redacted_and_restored():
    env = {"DB_PASSWORD": "hunter2 hunter3", "URL": "postgres://app:hunter4@db/app", "API_KEY": "hunter5"}
    spec, _ = read({"command": ["a"], "preDeploy": [{"args": ["--password=hunter1"], "env": env}]})
    assert "hunter" not in repr(redact_spec(spec))
    assert restore_redacted_values(redact_spec(spec), spec) == spec
