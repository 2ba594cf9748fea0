"""The writable folder of a Compose service is as safe as its claim and its image volume."""

import json
import shlex
from contextlib import closing

import pytest

from tests.docker_engine import IMAGE, find_lack
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster_spec import ClusterSpec, with_cluster
from tests.restic_binary import needs_restic

pytestmark = [
    pytest.mark.integration,
    pytest.mark.docker,
    pytest.mark.slow,
    pytest.mark.skipif(bool(find_lack()), reason=find_lack() or "runs here"),
    needs_restic,
    with_cluster(ClusterSpec(coordinators=1, agents=("agent-1", "agent-2"), tls=True, docker=True)),
]
COMPOSE_FILE = """
name: shop
services:
  app:
    image: cloudless-test/with-volume:1
    command: [sleep, "1000000"]
    stop_grace_period: 1s
    volumes: ["data:/claim", "./site:/site"]
    x-cloudless: {rollout: {minReady: 0s}}
volumes:
  data:
"""
FOLDER_FILE = f"""
name: wiki
services:
  app:
    image: {IMAGE}
    command: [sleep, "1000000"]
    stop_grace_period: 1s
    volumes: ["./db:/db"]
    x-cloudless: {{rollout: {{minReady: 0s}}}}
"""
FILES = "/claim/row /site/row /image/row"


def test_all_kinds_of_volumes_are_restored_in_place_and_after_their_deletion(cluster, docker_daemon, tmp_path):
    project = tmp_path / "shop"
    (project / "site").mkdir(parents=True)
    (project / "compose.yaml").write_text(COMPOSE_FILE)
    (project / "Dockerfile").write_text(f"FROM {IMAGE}\nVOLUME /image\n")
    with closing(docker_daemon.client()) as docker:
        list(docker.build(path=str(project), tag="cloudless-test/with-volume:1", rm=True))
    compose = f"compose -f {project}/compose.yaml"

    def run(line):
        result = run_cli(cluster, *shlex.split(line), docker_host=docker_daemon.host)
        print(f"$ cloudless {line}\n{result.text}")
        return result

    def deploy(version):
        (project / "site" / "page").write_text(f"{version}\n")
        must(run(f"{compose} up -d -y"))
        must(run(f"{compose} exec -T app sh -c 'for file in {FILES}; do echo {version} > $file; done'"))

    def has_old_rows_and_new_page():
        return run(f"{compose} exec -T app cat {FILES} /site/page").text.split() == ["old", "old", "old", "new"]

    deploy("old")
    cluster.until(lambda: run("volume list").text.count("IN_USE") == 3, "the image volume is recorded")
    for line in (f"enable --all --schedule @yearly --save-key {tmp_path}/key", "run shop/data --wait", "disable --all"):
        must(run(f"backup {line}"))
    deploy("new")
    must(run("backup restore shop/data -y --wait"))
    assert has_old_rows_and_new_page()
    must(run(f"{compose} down --volumes -y"))
    must(run("backup restore shop/data -y --wait"))
    must(run(f"{compose} up -d -y"))
    assert has_old_rows_and_new_page()


def test_a_folder_survives_each_operation_that_selects_it_by_its_path(cluster, docker_daemon, tmp_path):
    (tmp_path / "db").mkdir()
    (tmp_path / "db" / "install").write_text("uploaded\n")
    (tmp_path / "compose.yaml").write_text(FOLDER_FILE)
    compose = f"compose -f {tmp_path}/compose.yaml"

    def run(line):
        result = run_cli(cluster, *shlex.split(line), docker_host=docker_daemon.host)
        print(f"$ cloudless {line}\n{result.text}")
        return result

    def deploy_and_list_files():
        must(run(f"{compose} up -d -y"))
        return run(f"{compose} exec -T app ls /db").text.split()

    assert deploy_and_list_files() == ["install"]
    must(run(f"{compose} exec -T app mv /db/install /db/row"))
    (volume,) = json.loads(run("volume list -o json").text)
    assert (volume["name"], volume["path"]) == ("dir-db-ac4780", "./db")
    assert "volume ./db" in run("protect wiki --check").text
    assert "in use" in run("volume delete wiki/./db -y").text
    must(run("backup run wiki/db --wait"))
    assert "./db" in run("backup status -n wiki").text
    assert "does not exist" in run("backup restore wiki/dbb -y").text
    must(run(f"volume export -n wiki ./db -f {tmp_path}/db.tar"))
    (other_node,) = {"agent-1", "agent-2"} - {volume["nodeId"]}
    must(run(f"volume move wiki/./db --to {other_node} --wait"))
    assert deploy_and_list_files() == ["row"]

    for line in (f"{compose} stop", f"{compose} rm -v -f", "volume delete wiki/./db -y", "volume undelete wiki/./db"):
        must(run(line))
    assert deploy_and_list_files() == ["row"]

    for line in (f"{compose} down", "volume delete wiki/./db --purge -y", "backup restore wiki/./db -y --wait"):
        must(run(line))
    assert deploy_and_list_files() == ["row"]

    must(run(f"volume import wiki/./imported -f {tmp_path}/db.tar"))
    (tmp_path / "compose.yaml").write_text(FOLDER_FILE.replace("./db", "./imported"))
    assert deploy_and_list_files() == ["row"]
