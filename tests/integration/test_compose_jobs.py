"""Run the jobs of Compose projects, and start services in the order of their dependencies."""

import json
import re
import signal

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER, QUICK, TIMEOUT_S

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(COMPOSE_CLUSTER)]


def test_jobs_report_their_output_and_exit_code(shell):
    shell.write(
        "compose.yaml",
        f"""
        services:
          job: {{image: "{IMAGE}", command: "sh -c 'echo no table; exit $CODE'", environment: {{A: a}}, {QUICK}}}
          web:
            <<: {{image: "{IMAGE}", command: "sh -c 'echo serving; exec sleep 999'", {QUICK}}}
            depends_on: {{job: {{condition: service_completed_successfully}}}}
        """,
    )
    shell.write(".env", "CODE=3\n")
    ran = shell.compose(
        "run", "--rm", "--no-interactive", "-e", "B=b", "job", "sh", "-c", "echo $A$B; echo oh >&2; exit 7", code=7
    )
    assert (ran.stdout, ran.stderr.splitlines()[-1]) == ("ab\n", "oh")
    assert shell.compose("run", "job", "tr", "a-z", "A-Z", given="typed\n").stdout == "TYPED\n"
    with (
        (shell.folder / "dump").open("wb") as dump,
        shell.start("compose", "run", "job", "printf", r"\377\000\376", stdout=dump) as process,
    ):
        errors = process.communicate(timeout=TIMEOUT_S)[1]
    assert (process.returncode, (shell.folder / "dump").read_bytes()) == (0, b"\xff\x00\xfe"), errors
    assert "no-such-program" in shell.compose("run", "--no-interactive", "job", "no-such-program", code=127).stderr

    failed = shell.compose("up", "-d", code=10).stderr
    assert "no table" in failed
    shell.write(".env", "CODE=0\n")
    with shell.start("compose", "up") as following:
        try:
            assert any("serving" in line for line in following.stdout)
            following.send_signal(signal.SIGINT)
            assert "the services keep running" in following.communicate(timeout=TIMEOUT_S)[1]
        finally:
            following.kill()
    assert list(shell.tasks().values()) == ["web"]
    assert "job has exited; starting it again" in shell.compose("up", "-d").stderr
    before = shell.compose("ps", "-aq", "job").stdout
    shell.compose("stop", "job")
    shell.compose("start", "job")
    assert shell.compose("ps", "-aq", "job").stdout not in ("", before)

    shell.write("compose.yaml", f"services: {{other: {{image: '{IMAGE}', command: 'true'}}}}")
    assert "no longer in the project: job, web" in shell.compose("up", "-d").stderr
    shell.compose("up", "-d", "--remove-orphans")
    assert shell.compose("ps", "-a", "--services").stdout == "other\n"


def test_order_holds_whenever_a_job_runs_again(shell):
    shell.write(
        "compose.yaml",
        f"""
        services:
          job:
            <<: {{image: "{IMAGE}", volumes: ["data:/data"], secrets: [key], {QUICK}}}
            command: sh -c 'echo begun $J >> /data/log; sleep 2; cat /run/secrets/key | tee -a /data/log'
          web:
            <<: {{image: "{IMAGE}", volumes: ["data:/data"], {QUICK}}}
            command: sh -c 'echo web $V >> /data/log; exec sleep 999'
            depends_on: {{job: {{condition: service_completed_successfully}}}}
        volumes: {{data: }}
        secrets: {{key: {{file: key}}}}
        """,
    )

    def run(*words, job, web, key):
        shell.write(".env", f"J={job}\nV={web}\n")
        shell.write("key", f"{key}\n")
        said = shell.compose(*words).stderr
        log = shell.compose("exec", "web", "sh", "-c", "cat /data/log; rm /data/log").stdout
        assert log.splitlines() == [f"begun {job}", key, f"web {web}"]
        return said

    run("up", "-d", job=1, web=1, key="a")
    said = run("up", "-d", job=1, web=2, key="a")
    assert "job has exited; starting it again" in said
    assert "job changed" not in said
    run("up", "-d", "--update-secrets", job=1, web=3, key="b")
    run("up", "-d", "--update-secrets", job=2, web=4, key="c")
    run("restart", job=2, web=4, key="c")
    shell.compose("stop", "web")
    run("start", job=2, web=4, key="c")
    shell.compose("stop", "job")
    run("up", "-d", "--update-secrets", job=2, web=5, key="d")
    assert shell.compose("logs", "--tail", "1", "job").stdout == "job-1 | d\n"


def test_ended_or_stopped_database_is_back_before_a_changed_service(shell):
    shell.write(
        "compose.yaml",
        f"""
        services:
          db:
            <<: {{image: "{IMAGE}", volumes: ["data:/data"], tmpfs: [/run], {QUICK}}}
            command: sh -c 'sleep 2; touch /data/up /run/ready; while test -f /data/up; do sleep 0.1; done'
            healthcheck: {{test: test -f /run/ready, interval: 1s}}
          web:
            <<: {{image: "{IMAGE}", volumes: ["data:/data"], {QUICK}}}
            command: sh -c 'test -f /data/up && exec sleep 99$V'
            depends_on: {{db: {{condition: service_healthy}}}}
        volumes: {{data: }}
        """,
    )
    for version in (1, 2, 3):
        shell.write(".env", f"V={version}\n")
        shell.compose("up", "-d")
        shell.compose("exec", "web", "rm", "/data/up")
        shell.cluster.until(lambda: "db" not in shell.tasks().values(), "the database has ended")
        if version == 2:
            shell.compose("stop", "db")


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_steps_run_before_each_release_and_on_a_schedule(shell):
    def write(step, failure_action="rollback"):
        shell.write(
            "compose.yaml",
            f"""
            x-cloudless: {{safeReleases: false}}
            services:
              web:
                {{image: {IMAGE}, command: [sleep, "1000"], volumes: ["data:/data"], {QUICK},
                 deploy: {{update_config: {{failure_action: {failure_action}}}}},
                 pre_start: [{{command: [sh, -c, "{step}"]}}]}}
              report:
                image: {IMAGE}
                command: [cat, /data/log]
                volumes: ["data:/data:ro"]
                depends_on: [web]
                environment: {{TZ: Asia/Tokyo}}
                x-cloudless: {{schedule: {{cron: "* * * * *"}}}}
            volumes: {{data: {{}}}}
            """,
        )

    def list_states(service):
        listed = shell.cloudless("workload", "runs", f"steps/{service}", "-o", "json")
        return [run["state"] for run in json.loads(listed.stdout)]

    write("echo first >> /data/log")
    output = shell.compose("up", "-d").stderr
    assert re.search(r"report is scheduled; the next run is at [\d-]+ [\d:]+ Asia/Tokyo", output)
    for failure_action in ("rollback", "pause", "pause"):
        write("echo no such table; exit 4", failure_action)
        output = shell.compose("up", "-d", code=10).stderr
        assert "no such table" in output
        assert "cloudless workload runs steps/web" in output
    assert "pre-deploy step 1 failed" in shell.compose("ps").stderr
    shell.compose("rollback", "-y")
    write("echo second >> /data/log")
    for command in (("up", "-d"), ("up", "-d"), ("restart",), ("stop",), ("start",), ("stop",), ("up", "-d")):
        shell.compose(*command)
    assert shell.compose("exec", "-T", "web", "cat", "/data/log").stdout == "first\nsecond\n"
    assert list_states("web") == ["SUCCEEDED", "FAILED", "FAILED", "FAILED", "SUCCEEDED"]
    shell.cluster.until(lambda: "SUCCEEDED" in list_states("report"), "a scheduled run has succeeded", 120)
    shell.cluster.until(lambda: "SCHEDULED" in shell.compose("ps").stdout, "the service is between two runs")
    shell.compose("down", "-v", "-y")


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_ofelia_jobs_and_workers_keep_their_version_after_a_failed_migration(shell):
    def write(version, step):
        shell.write(
            "compose.yaml",
            f"""
            x-cloudless: {{safeReleases: false}}
            services:
              web:
                {{image: {IMAGE}, command: [sh, -c, "echo {version} > /version; sleep 1000"], {QUICK},
                 deploy: {{update_config: {{failure_action: rollback}}}},
                 pre_start: [{{command: [sh, -c, "{step}"]}}],
                 labels: [ofelia.enabled=true, ofelia.job-exec.show.schedule=@yearly,
                          ofelia.job-exec.show.command=cat /version]}}
              worker:
                {{image: {IMAGE}, command: [sleep, "1000"], environment: [V={version}], depends_on: [web], {QUICK}}}
              cron:
                image: mcuadros/ofelia
                labels: [ofelia.job-run.hi.schedule=@yearly, "ofelia.job-run.hi.image={IMAGE}",
                         ofelia.job-run.hi.command=echo hi]
            """,
        )

    def run(job):
        done = shell.cloudless("workload", "run", f"ofelia/{job}", "--wait", "--wait-timeout", "60")
        assert done.returncode == 0, done.stderr
        return done.stdout

    def has_problem():
        return "pre-deploy-failed" in shell.cloudless("cluster", "status", "-o", "json").stdout

    write("v1", "exit 0")
    shell.compose("up", "-d")
    assert run("cron-hi") == "hi\n"
    for revert in (("rollback", "-y"), ("up", "-d")):
        write("v2", "exit 4")
        shell.compose("up", "-d", code=10)
        assert run("web-show") == shell.compose("exec", "-T", "worker", "sh", "-c", "echo $V").stdout == "v1\n"
        shell.cluster.until(has_problem, "the failure is reported")
        write("v1", "exit 0")
        shell.compose(*revert)
        shell.cluster.until(lambda: not has_problem(), "the problem is resolved")
