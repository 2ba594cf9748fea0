"""`up` stops before a database would reject its data or start without it.

The images have the variables and directories of the official PostgreSQL images, and reject another version's data.
"""

import json
from contextlib import closing
from dataclasses import replace

import pytest

from cloudless.client.transport.rpc_catalog import DEPLOY_COMPOSE, PLAN_COMPOSE
from tests.distribution_registry import DistributionRegistry
from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER, QUICK

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(COMPOSE_CLUSTER)]


HOME, DATA = "/var/lib/postgresql", "/var/lib/postgresql/data"
SERVER = (
    "mkdir -p $PGDATA; cd $PGDATA; [ -s PG_VERSION ] || echo $PG_MAJOR > PG_VERSION; "
    "grep -qx $PG_MAJOR PG_VERSION && exec sleep 3600"
)
WRONG_VERSION = "cannot read the PostgreSQL 16 data in volume data"
NO_DATA = "would start without the PostgreSQL 16 data in volume data"


@pytest.fixture
def registry(tmp_path):
    with closing(DistributionRegistry(tmp_path)) as started:
        yield started


def publish(registry, tag, major):
    directory, declared = (f"{HOME}/{major}/docker", HOME) if major >= 18 else (DATA, DATA)
    variables = ["PATH=/bin", f"PG_MAJOR={major}", f"PGDATA={directory}"]
    config = {"Env": variables, "Cmd": ["sh", "-c", SERVER], "Volumes": {declared: {}}}
    registry.push(f"postgres:{tag}", str(major), ("amd64", "arm64"), config)
    return f"image: '{registry.address}/postgres:{tag}'"


def write_project(shell, settings, mount=f"data:{DATA}"):
    text = (
        f"services: {{db: {{{settings}, restart: always, volumes: [{mount}], {QUICK}}}}}\n"
        "volumes: {data: {}, new: {}}\nx-cloudless: {confirmRisks: true}\n"
    )
    shell.write("compose.yaml", text)
    return text


def write_dockerfile(shell, major):
    command = json.dumps(["sh", "-c", SERVER])
    shell.write("Dockerfile", f"FROM {IMAGE}\nENV PG_MAJOR={major} PGDATA={DATA}\nVOLUME {DATA}\nCMD {command}\n")


def assert_refused(shell, problem, *options):
    result = shell.cloudless("up", *options)
    assert result.returncode == 5, result.stderr
    assert problem in " ".join(result.stderr.split()), result.stderr


def as_ci_without_docker(shell):
    name = shell.folder.name
    credential = shell.cloudless("credential", "create", f"{name}-ci", "--bind", name).stdout.strip()
    assert credential
    environment = {key: value for key, value in shell.environment.items() if not key.startswith("CLOUDLESS_")}
    environment |= {"CLOUDLESS_CREDENTIAL": credential, "PATH": "", "DOCKER_HOST": f"unix://{shell.folder}/none"}
    return replace(shell, environment=environment)


def test_registry_images_are_checked_without_a_pull(shell, registry):
    ci, deployed = as_ci_without_docker(shell), publish(registry, "stable", 16)
    write_project(ci, deployed)
    ci.compose("up", "-d")
    tasks, images = ci.tasks(), set(shell.docker("images", "-q").split())

    for major in (18, 17):
        text = write_project(ci, publish(registry, major, major))
        assert_refused(ci, WRONG_VERSION)
    plan = ci.compose("plan", code=1)
    assert WRONG_VERSION in plan.stdout + plan.stderr
    name = shell.folder.name
    assert WRONG_VERSION in str(shell.cluster.call(PLAN_COMPOSE, PLAN_COMPOSE.request(project=name, compose_file=text)))
    request = DEPLOY_COMPOSE.request(namespace=name, compose_file=text, dry_run=True)
    assert WRONG_VERSION in str(shell.cluster.call(DEPLOY_COMPOSE, request))

    write_project(ci, f"{deployed}, environment: {{PGDATA: {DATA}/pg}}")
    assert_refused(ci, NO_DATA)
    write_project(ci, deployed, f"./missing:{DATA}")
    assert_refused(ci, NO_DATA)
    write_project(ci, publish(registry, "stable", 17))
    assert_refused(ci, WRONG_VERSION, "--pull", "always")
    ci.compose("up", "-d")
    assert ci.tasks() == tasks
    assert images.issuperset(shell.docker("images", "-q").split())

    ci.compose("down")
    newest = publish(registry, 18, 18)
    write_project(ci, newest, f"data:{HOME}")
    assert_refused(ci, WRONG_VERSION)
    write_project(ci, newest, f"new:{HOME}")
    assert_refused(ci, NO_DATA)
    ci.compose("up", "-d", "db", "--accept", "empty-volume")
    assert ci.compose("exec", "-T", "db", "cat", f"{HOME}/18/docker/PG_VERSION").stdout == "18\n"


def test_built_and_pushed_images_are_checked(shell):
    write_project(shell, "build: .")
    write_dockerfile(shell, 16)
    shell.compose("up", "-d")
    tasks = shell.tasks()
    write_dockerfile(shell, 17)
    assert_refused(shell, WRONG_VERSION, "--build")
    shell.compose("up", "-d")  # The rejected image was not pushed.
    shell.compose("build", "db")
    assert WRONG_VERSION in " ".join(shell.compose("restart", "db", code=5).stderr.split())

    shell.docker("tag", "built-db", "local-db:17")
    write_project(shell, "image: 'local-db:17'")
    assert_refused(shell, WRONG_VERSION)
    assert shell.cloudless("image", "push", "local-db:17", "-n", "built").returncode == 0
    assert_refused(as_ci_without_docker(shell), WRONG_VERSION)
    assert shell.tasks() == tasks

    write_project(shell, "build: .")
    write_dockerfile(shell, 16)
    shell.compose("up", "-d", "--build")  # The local image is still version 17 before the build.


def test_an_image_update_and_an_apply_are_checked(shell, registry):
    write_project(shell, publish(registry, "stable", 16))
    shell.compose("up", "-d")
    tasks, namespace, tag = shell.tasks(), ("-n", shell.folder.name), f"{registry.address}/postgres:stable"
    publish(registry, "stable", 17)
    publish(registry, 17, 17)
    manifest = shell.compose("convert").stdout
    shell.write("db.yaml", manifest.replace("postgres:stable", "postgres:17"))

    for command in (("image", "update", tag, "--yes"), ("workload", "apply", "-f", "db.yaml")):
        result = shell.cloudless(*command, *namespace)
        message = " ".join(result.stderr.split())
        assert result.returncode == 5, message
        assert WRONG_VERSION in message
        assert "--accept database-version" in message
    assert shell.tasks() == tasks
    accepted = shell.cloudless("workload", "apply", "-f", "db.yaml", "--accept", "database-version", "--no-wait")
    assert accepted.returncode == 0, accepted.stderr
    assert "postgres:17" in shell.cloudless("workload", "get", "db", *namespace, "-o", "yaml").stdout


def test_a_database_port_needs_an_address(shell):
    def write_port(address):
        port = f"{{target: 6379, published: 16379, mode: host{address}}}"
        shell.write(
            "compose.yaml", f"services: {{db: {{image: {IMAGE}, command: sleep 3600, ports: [{port}], {QUICK}}}}}"
        )

    warning = "opens Redis to everyone"
    write_port("")
    assert_refused(shell, "service db would open Redis to everyone on port 16379", "--yes")
    shell.compose("up", "-d", "--accept", "public-database")
    shell.compose("up", "-d")
    tasks = shell.tasks()
    assert warning in " ".join(shell.cloudless("status").stdout.split())

    write_port(", host_ip: 0.0.0.0")
    shell.compose("up", "-d")
    assert shell.tasks() == tasks
    shell.cluster.until(lambda: warning not in " ".join(shell.cloudless("status").stdout.split()), "the warning ends")
