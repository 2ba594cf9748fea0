"""Data of the earliest release that counts open whole: a coordinator's, its agents' journals, contexts and backups.

The judge of the coordinator and the backups is `look.py`, kept beside the data; see `earlier_release`. It opens them in
a network namespace of its own, since the data name ports. The agents are then started there, on what they had.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

import pytest

from tests.architecture.tree import ROOT
from tests.integration.aged_data import copy_aged, find_missing
from tests.integration.earlier_release import Answer, CommandLine, require_kept

pytestmark = pytest.mark.integration

AGENTS = ("node-1", "node-2", "node-3")
BIN = Path(sys.executable).parent
RUNS_S = 90.0
POLL_S = 0.5
_KEPT_VARIABLES = ("PATH", "HOME", "LANG", "LC_ALL", "TZ")
_LEFT_RUNNING = re.compile(r"it runs in namespace (\w+), files in ([^;]+);")


@pytest.fixture(scope="module", autouse=True)
def _may_make_namespaces() -> None:
    if os.geteuid() != 0 or shutil.which("ip") is None or shutil.which("nsenter") is None:
        pytest.skip("needs root, ip and nsenter: the kept data name ports, and are opened in a network of their own")
    name = f"kept-try-{os.getpid()}"
    if subprocess.run(["ip", "netns", "add", name], capture_output=True, check=False).returncode != 0:
        pytest.skip("this machine does not let root make a network namespace")
    subprocess.run(["ip", "netns", "del", name], check=True)


def environment(**settings: str | Path) -> dict[str, str]:
    kept = {k: v for k, v in os.environ.items() if k in _KEPT_VARIABLES}
    return kept | {f"CLOUDLESS_{name}": str(value) for name, value in settings.items()}


def settings_of(name: str) -> dict[str, str]:
    """Return the settings that a process of that release ran with."""
    lines = require_kept(f"settings/{name}.env").read_text(encoding="utf-8").splitlines()
    return {key.removeprefix("CLOUDLESS_"): value for key, _, value in (line.partition("=") for line in lines)}


def judge(kept: Path, what: str, tmp: Path, *options: str) -> subprocess.Popen[str]:
    """Let `look.py` open the data with today's release and say what it misses; it signs in as somebody new."""
    tmp.mkdir(parents=True)
    return subprocess.Popen(
        [sys.executable, "-m", "tests.integration.kept_judge", kept / "look.py", what, BIN, *options],
        env=environment() | {"TMPDIR": str(tmp), "LOGNAME": "judge"}, cwd=ROOT,
        stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
    )  # fmt: skip


@dataclass
class Opened:
    """The coordinator as `look.py` left it running, and a second copy of what was kept."""

    verdict: str
    namespace: str
    home: Path
    fresh: Path

    @property
    def at(self) -> list[str]:
        return ["nsenter", f"--net=/var/run/netns/{self.namespace}"]

    @cached_property
    def cli(self) -> CommandLine:
        return CommandLine(ROOT, {}, self.at)

    def ask(self, *words: str, config: Path | None = None) -> Answer:
        return self.cli(*words, "-o", "json", CONFIG=str(config or self.home / "admin"))

    def told(self, *words: str, config: Path | None = None) -> Any:
        answer = self.ask(*words, config=config)
        assert answer.code == 0, answer.errors
        return answer.json

    def start_agent(self, name: str) -> None:
        settings = settings_of(name) | {"DATA_DIR": str(self.home / name)}
        for useless in ("CGROUP_PARENT", "JOIN_TOKEN_FILE"):
            settings.pop(useless)
        with (self.home / f"{name}.log").open("wb") as log:
            subprocess.Popen(
                [*self.at, BIN / "cloudless", "agent", "run"], env=environment(**settings), stdin=subprocess.DEVNULL,
                stdout=log, stderr=log, start_new_session=True,
            )  # fmt: skip

    def processes(self) -> list[int]:
        """Return all processes in the namespace, which only this test has."""
        inode = f"net:[{Path('/var/run/netns', self.namespace).stat().st_ino}]"
        found = []
        for path in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if os.readlink(path / "ns/net") == inode:
                    found.append(int(path.name))
        return found

    def close(self) -> None:
        self.cli.close()
        deadline_s = time.monotonic() + RUNS_S
        while (left := self.processes()) and time.monotonic() < deadline_s:
            for pid in left:
                with suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            time.sleep(POLL_S / 10)
        subprocess.run(["ip", "netns", "del", self.namespace], check=True)


def until(look: Callable[[], object], what: str) -> None:
    """Poll until `look` finds nothing to complain of."""
    deadline_s = time.monotonic() + RUNS_S
    while complaint := look():
        assert time.monotonic() < deadline_s, f"{what}: not within {RUNS_S} s: {complaint}"
        time.sleep(POLL_S)


@pytest.fixture(scope="module")
def judged_backups(tmp_path_factory: pytest.TempPathFactory) -> Iterator[subprocess.Popen[str]]:
    """Let the backups be judged while the data are opened: both wait most of the time."""
    judging = judge(require_kept("look.py").parent, "backup", tmp_path_factory.mktemp("backups") / "look")
    yield judging
    judging.wait()


@pytest.fixture(scope="module")
def opened(judged_backups: subprocess.Popen[str], tmp_path_factory: pytest.TempPathFactory) -> Iterator[Opened]:
    root = tmp_path_factory.mktemp("kept")
    kept = copy_aged(require_kept("single.tar.xz").parent, root / "aged")
    verdict, _ = judge(kept, "single", root / "look", "--keep").communicate()
    left = _LEFT_RUNNING.search(verdict)
    assert left is not None, verdict
    made = Opened(verdict, left[1], Path(left[2]), kept / "home")
    try:
        yield made
    finally:
        made.close()


def test_a_coordinator_finds_everything_that_it_held(opened: Opened) -> None:
    assert "'workloads': " in opened.verdict, "it came to its end"
    assert find_missing(opened.verdict, require_kept("expect-single.json")) == []


def test_contexts_are_listed_and_let_their_people_in(opened: Opened) -> None:
    people = {"admin": ("kept", "root", "ADMIN"), "people/otto": ("otto", "otto", "OPERATOR")}
    people["people/vera"] = ("vera", "vera", "VIEWER")
    for folder, (context, name, role) in people.items():
        listed = opened.told("context", "list", config=opened.fresh / folder)
        assert [(one["name"], one["current"]) for one in listed] == [(context, True)]
        me = opened.told("whoami", config=opened.fresh / folder)
        assert (me["name"], me["role"].removeprefix("ROLE_")) == (name, role)
    refused = opened.ask("whoami", config=opened.fresh / "people/gone")
    assert refused.code == 6, "who was revoked stays out"


def attempts(home: Path) -> Counter[str]:
    """Return how often each task was ever started."""
    return Counter(path.parent.name for name in AGENTS for path in (home / name).glob("tasks/*/[0-9]*"))


def test_agents_take_up_what_their_journals_hold(opened: Opened) -> None:
    """Whatever ran runs again, as after a reboot; but what may not run unwatched was stopped, and is replaced."""
    kept = json.loads(require_kept("expect-single.json").read_text(encoding="utf-8"))["tasks"]
    wanted = [one["desired"] for one in kept if one["desired"]["desired"] == "RUNNING"]
    returning = {one["id"] for one in wanted if not one["spec"]["stopAfterS"]}
    slots = Counter((one["namespace"], one["workload"], one["slot"]) for one in wanted)
    for name in AGENTS:
        opened.start_agent(name)

    def missing() -> object:
        phases = {one["id"]: one["phase"] for one in opened.told("node", "list")}
        if phases != {"node-1": "READY", "node-2": "READY", "node-3": "CORDONED"}:
            return phases
        running = [one["desired"] for one in opened.told("task", "list") if one["state"] == "RUNNING"]
        filled = Counter((one["namespace"], one["workload"], one["slot"]) for one in running)
        return (
            (returning - {one["id"] for one in running})
            or (filled.keys() ^ slots.keys())
            or filled - Counter(set(slots))
        )

    until(missing, "one task runs in each slot, and it is the kept one where it may return")
    # The kept state says that they run, before their agents have said anything.
    until(lambda: returning - set(attempts(opened.home) - attempts(opened.fresh)), "each is started")
    started = attempts(opened.home) - attempts(opened.fresh)
    assert {task: started[task] for task in returning} == dict.fromkeys(returning, 1), "each was started once more"
    assert not set(started) & (set(attempts(opened.fresh)) - returning), "what had ended was not started again"
    assert not [*opened.home.glob("*/quarantine")], "every entry of the journals was read"


def test_backups_are_whole_and_can_be_restored(judged_backups: subprocess.Popen[str], tmp_path: Path) -> None:
    verdict, _ = judged_backups.communicate()
    assert "'workloads': " in verdict, verdict
    assert find_missing(verdict, require_kept("expect-single.json")) == []
    settings = settings_of("keeper-1") | {"DATA_DIR": str(tmp_path / "keeper-1")}
    for useless in ("BACKUP_KEY_FILE", "FOUNDING_FILE", "BOOTSTRAP"):
        settings.pop(useless)
    done = subprocess.run(
        [BIN / "cloudless", "cluster", "snapshot", "restore", require_kept("plain.backup")],
        env=environment(**settings), stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "keeper-1" / "etcd" / "member").is_dir()
