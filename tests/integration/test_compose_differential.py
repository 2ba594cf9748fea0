"""The same project under Docker Compose and under cloudless: every file that Docker Compose keeps, cloudless keeps.

Before each step, both sides write a file named after the step to every place that a service can write to. After the
step, both list those places. cloudless may keep more than Docker Compose does, or refuse a step without changing
anything.
"""

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER, TIMEOUT_S, Shell
from tests.processes.compose_config_fixtures import compose  # noqa: F401

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(COMPOSE_CLUSTER)]

DECLARING = "cloudless-test/declaring:1"
PLACES = {
    "/named": "a named volume",
    "/renamed": "a named volume with `name:`",
    "/anonymous": "an anonymous volume of the file",
    "/folder": "a folder of the project",
    "/named/declared": "a VOLUME of the image inside a named volume",
    "/declared": "a VOLUME of the image that no mount covers",
    "/tmp": "the container's own files",
}
NAMED = {"/named", "/renamed", "/folder"}
ANONYMOUS = {"/anonymous", "/named/declared", "/declared"}
RUN = "trap 'exit 0' TERM; touch /up/ready; until rm /up/crash 2>/dev/null; do sleep 0.1; done; exit 1"


class Side:
    """One tool and its copy of the project."""

    def __init__(self, project, run_tool, extra, *, has_risks=False):
        self.shell, self.run_tool, self.extra, self.has_risks = project, run_tool, extra, has_risks
        (project.folder / "folder").mkdir(parents=True)

    def describe(self, service="app", version="1", key="data", fixed_key="fixed"):
        mounts = [f"{key}:/named", f"{fixed_key}:/renamed", "/anonymous", "./folder:/folder"]
        settings = {"image": DECLARING, "command": ["sh", "-c", RUN], "restart": "always", "tmpfs": ["/up"]}
        settings |= {"environment": {"VERSION": version}, "volumes": mounts, **self.extra}
        volumes = {key: {}, fixed_key: {"name": f"{self.shell.folder.name}-fixed"}}
        self.service = service
        self.shell.write("compose.yaml", json.dumps({"services": {service: settings}, "volumes": volumes}))

    def run(self, *words):
        done = self.run_tool(*words)
        print(f"{self.shell.folder.name}$ {' '.join(words)}\n{done.stderr}{done.stdout}")
        return done

    def require(self, *words):
        done = self.run(*words)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def exec(self, script):
        return self.run("exec", "-T", self.service, "sh", "-c", script)

    def crash(self):
        assert self.exec("touch /up/old").returncode == 0
        self.exec("touch /up/crash")  # the container may end before the answer
        self.shell.cluster.until(lambda: self.exec("test -e /up/ready -a ! -e /up/old").returncode == 0, "it restarts")

    def take(self, step, action):
        """Write a file to every place, take the step, and return the files that are there afterwards."""
        assert self.exec("touch " + " ".join(f"{place}/{step}.file" for place in PLACES)).returncode == 0
        action(self)
        listed = self.exec(f"find {' '.join(PLACES)} -maxdepth 1 -name '*.file'")
        assert listed.returncode == 0, listed.stderr
        return set(listed.stdout.split())


@pytest.fixture
def sides(shell, compose):  # noqa: F811
    volumes = " ".join(place for place in PLACES if place.endswith("declared"))
    (shell.folder.parent / "image").mkdir()
    (shell.folder.parent / "image/Dockerfile").write_text(f"FROM {IMAGE}\nVOLUME {volumes}\n")
    shell.docker("build", "--tag", DECLARING, str(shell.folder.parent / "image"))
    elsewhere = Shell(shell.cluster, shell.folder.with_name("reference"), shell.environment)

    def run_docker_compose(*words):
        return subprocess.run(
            [*compose, *words],
            cwd=elsewhere.folder,
            env=elsewhere.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )

    reference = Side(elsewhere, run_docker_compose, {"network_mode": "none"})
    quick = {"x-cloudless": {"rollout": {"minReady": "0s"}}}
    return reference, Side(shell, partial(shell.cloudless, "compose"), quick, has_risks=True)


def up(*options, accept=(), **description):
    def action(side):
        side.describe(**description)
        side.require("up", "-d", *options, *(f"--accept={kind}" for kind in accept if side.has_risks))

    return action


def down_and_up(side):
    side.require("down")
    side.require("up", "-d")


def stop_and_start(side):
    side.require("stop")
    side.require("start")


def compare(sides, steps):
    """Take each step on both sides. Docker Compose must keep exactly the expected places."""
    with ThreadPoolExecutor(2) as pool:
        list(pool.map(up(), sides))
        for step, action, expected in steps:
            reference, subject = pool.map(Side.take, sides, [step] * 2, [action] * 2)
            assert {place for place in PLACES if f"{place}/{step}.file" in reference} == expected, step
            assert reference - subject == set(), step
            yield step, {place for place in PLACES if f"{place}/{step}.file" in subject}


def test_lifecycle_keeps_what_docker_compose_keeps(sides):
    kept = dict(
        compare(
            sides,
            [
                ("crash", Side.crash, set(PLACES)),
                ("restart", lambda side: side.require("restart"), set(PLACES)),
                ("stop-start", stop_and_start, set(PLACES)),
                ("update", up(version="2"), NAMED | ANONYMOUS),
                ("recreate", up("--force-recreate", version="2"), NAMED | ANONYMOUS),
                ("down-up", down_and_up, NAMED),
                ("renew", up("-V", "--yes", version="3"), NAMED),
            ],
        )
    )
    assert kept["update"] == kept["recreate"] == kept["down-up"] == NAMED | ANONYMOUS
    assert kept["renew"] == NAMED | {"/named/declared"}


def test_renaming_keeps_what_docker_compose_keeps(sides):
    names = {"fixed_key": "other"}
    kept = dict(
        compare(
            sides,
            [
                ("key-with-name", up(**names), NAMED | ANONYMOUS),
                ("service", up("--remove-orphans", accept=["empty-volume"], service="web", **names), NAMED),
            ],
        )
    )
    assert kept["service"] == NAMED | {"/named/declared"}

    # Docker Compose keeps /named/declared when /named becomes another volume. cloudless stores it in that volume.
    reference, subject = sides
    rename_key = up(service="web", key="new", **names)
    assert "/named/declared/key.file" in reference.take("key", rename_key)
    subject.describe(service="web", key="new", **names)
    refusal = subject.run("up", "-d")
    assert (refusal.returncode, "without the existing data at /named/declared" in refusal.stderr) == (5, True)
    files = subject.take("key", up(accept=["detached-data", "empty-volume"], service="web", key="new", **names))
    places = {place for place in PLACES if f"{place}/key.file" in files}
    assert places == (NAMED | ANONYMOUS) - {"/named", "/named/declared"}
