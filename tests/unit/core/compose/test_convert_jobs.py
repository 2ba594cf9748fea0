"""`pre_start`, schedules in `x-cloudless` and ofelia's labels become hooks and scheduled workloads."""

import json
from functools import partial

import pytest

from cloudless.core.compose.convert.inputs_and_outputs import DeployedService
from cloudless.core.compose.plan.conversion import require_accepted
from cloudless.errors import InvalidSpec
from tests.unit.core.compose.converting import Converted

OFELIA = {
    "image": "mcuadros/ofelia:latest",
    "command": "daemon --docker",
    "environment": {"TZ": "Europe/Berlin"},
    "volumes": ["/var/run/docker.sock:/var/run/docker.sock:ro"],
}
JOB_RUN = {
    "ofelia.job-run.ping.schedule": "@daily",
    "ofelia.job-run.ping.image": "curl",
    "ofelia.job-run.ping.command": "-f example.com",
}
SCHEDULE_LABEL = "ofelia.job-exec.clean_up.schedule"


@pytest.fixture
def convert(tmp_path):
    return partial(Converted, tmp_path)


def project(job=(), app=(), ofelia=(), **others):
    options = {"schedule": "@hourly", "command": "sh -c 'rm /data/*.tmp'", **dict(job)}
    labels = {"ofelia.enabled": "true", **{f"ofelia.job-exec.clean_up.{key}": value for key, value in options.items()}}
    service = {"image": "app", "user": "7:8", "ports": ["81:80"], "volumes": ["data:/data"], "labels": labels}
    services = {"app": service | {"environment": {"A": "1"}} | dict(app), "cron": OFELIA | dict(ofelia), **others}
    return json.dumps({"services": {key: value for key, value in services.items() if value}, "volumes": {"data": {}}})


def test_pre_start_steps_become_the_pre_deploy_hook(convert):
    made = convert("""
    services:
      web:
        image: web
        pre_start:
          - {image: busybox, command: chown 7 /data, user: "0:staff", working_dir: /, environment: [A=1]}
          - {command: migrate, per_replica: false}
          - {command: migrate}
    """)
    first = {"image": "busybox", "args": ["chown", "7", "/data"], "workingDir": "/", "env": {"A": "1"}}
    assert made["web"]["preDeploy"] == [first | {"runAsUser": 0, "runAsGroup": "staff"}, *[{"args": ["migrate"]}] * 2]


@pytest.mark.parametrize("key", ["privileged", "per_replica", "unknown"])
def test_an_unsupported_key_of_a_step_is_rejected(convert, key):
    made = convert(f"services: {{web: {{image: web, pre_start: [{{command: migrate, {key}: true}}]}}}}")
    assert list(made.said("refused")) == [f"services.web.pre_start[0].{key}"]


def test_the_jobs_section_is_rejected_with_the_alternatives(convert):
    message = convert("services: {web: {image: web}}\njobs: {report: {image: web}}").said("refused")["jobs"]
    assert "x-cloudless: {schedule" in message
    assert "pre_start" in message


def test_a_scheduled_service_is_not_restarted_forever(convert):
    made = convert("services: {job: {image: a, restart: always, x-cloudless: {schedule: {cron: '@daily'}}}}")
    assert (made["job"]["restartPolicy"], made["job"]["schedule"]) == ({"policy": "NEVER"}, {"cron": "@daily"})
    assert "services.job.restart" in made.said("differs")


def test_an_ofelia_job_runs_inside_its_service_and_replaces_ofelia(convert):
    made = convert(project({"no-overlap": "true", "environment": '["B=2=3"]'}))
    job = made["app-clean-up"]
    assert list(made.conversion.manifests) == list(made.conversion.placement_reasons) == ["app", "app-clean-up"]
    assert job["schedule"] == {"cron": "0 * * * *", "timeZone": "Europe/Berlin", "overlap": "SKIP", "timeout": 0}
    assert (job["command"], job["env"]) == (["sh", "-c", "rm /data/*.tmp"], {"B": "2=3"})
    assert (job["securityContext"], job.get("volumes")) == ({"runAsUser": 0}, None)
    assert job["sidecarOf"] == {"workload": "app", "exec": True}
    assert made["app"]["containerLabels"] == {"ofelia.enabled": "true"}
    assert made["app"]["securityContext"] == {"runAsUser": 7, "runAsGroup": 8}


@pytest.mark.parametrize(
    ("schedule", "cron"),
    [
        ("0 30 2 * * ?", "30 2 * * *"),
        ("30 2 * * *", "30 2 * * *"),
        ("@every 5m", "*/5 * * * *"),
        ("@every 1h60m", "0 */2 * * *"),
        ("@every 24h", "0 0 * * *"),
    ],
)
def test_schedules_are_converted_without_an_ofelia_service(convert, schedule, cron):
    assert convert(project({"schedule": schedule}, cron=None))["app-clean-up"]["schedule"]["cron"] == cron


@pytest.mark.parametrize(
    ("text", "facts", "reason"),
    [
        (project({"schedule": "@every 10s"}), {}, "no cron expression is equivalent"),
        (project({"schedule": "*/5 * * * * *"}), {}, "more than once per minute"),
        (project({"schedule": "61 * * * *"}), {}, "not a valid cron expression"),
        (project({"command": "echo '"}), {}, "malformed"),
        (project({"slack-webhook": "x"}), {}, "`slack-webhook`"),
        (project(ofelia={"labels": JOB_RUN | {"ofelia.job-run.ping.volume": "/a:/a"}}), {}, "`volume` of job-run.ping"),
        (project(ofelia={"labels": {"ofelia.job-local.a.command": "a"}}), {}, "x-cloudless: {schedule"),
        (project(ofelia={"labels": {"ofelia.job-exec.a.container": "app"}}), {}, "move its labels"),
        (project(ofelia={"command": "daemon --config=/jobs.ini"}), {}, "configuration file"),
        (project(app_clean_up={"image": "a"}), {}, "rename the job"),
        (project(), {"deployed": {"cron": DeployedService()}}, "compose down cron"),
    ],
    ids=lambda value: value if isinstance(value, str) and "{" not in value else "",
)
def test_ofelia_keeps_running_if_it_cannot_be_replaced(convert, text, facts, reason):
    made = convert(text, **facts)
    assert reason in made.said("differs")[f"services.app.labels.{SCHEDULE_LABEL}"]
    assert made["cron"]["image"] == OFELIA["image"]
    assert SCHEDULE_LABEL in made["app"]["containerLabels"]
    assert "app-clean-up" not in made.conversion.manifests


@pytest.mark.parametrize("service", ["app", "ofelia"])
def test_a_project_can_keep_ofelia(convert, service):
    made = convert(project(**{service: {"x-cloudless-keep": True}}))
    assert list(made.conversion.manifests) == ["app", "cron"]
    assert SCHEDULE_LABEL in made["app"]["containerLabels"]


def test_an_invalid_service_is_reported_without_its_jobs(convert):
    made = convert(project(app={"x-cloudless": {"securityContext": 5}}))
    assert list(made.said("refused")) == ["services.app.x-cloudless.securityContext"]


def test_a_scheduled_service_needs_no_restart_policy(convert):
    assert convert("services: {job: {image: a, x-cloudless: {schedule: {cron: '@daily'}}}}").conversion.warnings == ()


def test_the_jobs_of_a_deployed_service_are_taken_from_an_external_ofelia_only_on_request(convert):
    deployed = {"app": DeployedService()}
    assert SCHEDULE_LABEL in convert(project(cron=None), deployed=deployed)["app"]["containerLabels"]
    assert convert(project(app={"x-cloudless-keep": False}, cron=None), deployed=deployed)["app-clean-up"]["schedule"]
    assert convert(project(cron=None), deployed=deployed | {"app-clean-up": DeployedService()})["app-clean-up"]


def test_a_job_inside_a_privileged_service_is_privileged(convert):
    assert convert(project(app={"privileged": True}))["app-clean-up"]["sidecarOf"]["privilegedOwner"]


def test_a_job_run_job_gets_its_own_container(convert):
    made = convert(project(ofelia={"labels": JOB_RUN}))
    job = made["cron-ping"]
    assert (list(made.conversion.manifests), made.said("refused")) == (["app", "app-clean-up", "cron-ping"], {})
    assert (job["image"], job["args"], job["schedule"]["cron"]) == ("curl", ["-f", "example.com"], "0 0 * * *")


def test_jobs_in_a_configuration_file_are_reported(convert):
    made = convert(project(app={"labels": {}}, ofelia={"command": "daemon --config=/jobs.ini"}))
    assert "does not run the project's ofelia jobs" in made.said("differs")["services.cron.image"]


def test_a_job_can_follow_its_service_to_a_node_with_taints(convert):
    placement = {"tolerations": [{"key": "dedicated", "value": "db"}]}
    assert convert(project(app={"x-cloudless": {"placement": placement}}))["app-clean-up"]["placement"] == placement


def test_the_hint_does_not_suggest_ignoring_an_invalid_schedule(convert):
    with pytest.raises(InvalidSpec) as raised:
        require_accepted(convert("services: {job: {image: a, x-cloudless: {schedule: {cron: never}}}}").conversion)
    assert "--ignore" not in raised.value.hint
